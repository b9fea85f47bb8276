"""The loops that keep the SDK's leases make no file call or import once it has joined."""

import asyncio

import pytest

from tests.support.client.programs import Programs
from tests.support.cluster.disks import Disks
from tests.support.cluster.failsafe import group
from tools.harness.secure_cluster import SecureCluster

pytestmark = pytest.mark.slow

PROGRAM = """
import asyncio, logging, os, pathlib, signal
import coord, coord.sync

logging.basicConfig(level=logging.INFO)
TOKEN = pathlib.Path("token")
TOKEN.write_text(os.environ.pop("COORD_TOKEN"))
ACCESS = dict(token=TOKEN, tls=coord.Tls(ca=os.environ["COORD_CA"]))

async def fails(grant):
    raise ValueError("the work has failed")

async def hangs(grant):
    await asyncio.sleep(600)

async def main():
    steps = asyncio.Queue()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, steps.put_nowait, None)
    with coord.sync.Member("sync", "a", **ACCESS, state_file="sync.json") as blocking:
        async with (
            coord.Member("payments", "a", **ACCESS, state_file="a.json") as a,
            coord.lock("job", **ACCESS) as lock,
            coord.Client(**ACCESS) as client,
        ):
            await a.until_primary()
            print("holding")
            await steps.get()
            async with (
                coord.Member("payments", "b", **ACCESS),
                coord.Member("fails", "a", **ACCESS) as failing,
                coord.Member("hangs", "a", **ACCESS) as hanging,
            ):
                work = [failing.run_while_primary(fails)]
                work += [hanging.run_while_primary(hangs, hang_timeout_ms=200)]
                tasks = list(map(asyncio.create_task, work))
                await steps.get()
                await client.members("payments")
                assert a.is_primary() and blocking.is_primary() and lock.is_held()
    print("done")
    os._exit(0)

asyncio.run(main())
"""


async def test_failed_and_hung_work_and_new_connections(tmp_path):
    disks = Disks(tmp_path / "disks")
    (tmp_path / "program.py").write_text(PROGRAM)
    names = ("sync", "job", "fails", "hangs")
    groups = "".join(f'[[group]]\nname = "{name}"\nlease = "30s"\n' for name in names)
    async with SecureCluster(tmp_path, group(lease="30s") + groups) as cluster:
        with Programs(tmp_path, cluster.endpoints) as programs:
            program = programs.start("program.py", **cluster.variables("member"), **disks.variables)
            await asyncio.to_thread(program.expect, "holding")
            disks.record_calls()
            program.process.terminate()
            for source in ('raise ValueError("the work', "await asyncio.sleep(600)"):
                await asyncio.to_thread(program.expect, source)
            for name in cluster.nodes:
                await cluster.kill(name)
                await cluster.start(name)
            await cluster.ready()
            assert "done" in await asyncio.to_thread(program.terminate)
    assert not disks.calls_on_loops(), "\n".join(disks.calls_on_loops())
