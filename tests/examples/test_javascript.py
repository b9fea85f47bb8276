"""The JavaScript example, which uses grpc-js and tracks its own lease."""

import asyncio
import re
import shutil
import signal
import subprocess
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import coord
from coord.daemon.local import LocalCluster, spawn
from tests.support.cluster.routes import ROUTES, open_route
from tests.support.requirements import unavailable
from tools.polling import eventually

pytestmark = pytest.mark.slow

NODE = shutil.which("node")
ROOT = Path(__file__).parents[2]
TIMEOUT_S = 60


async def wait_for_output(service: asyncio.subprocess.Process, text: str) -> int:
    """Read until a line contains `text`. Return the term in that line, or 0."""
    assert service.stdout is not None
    async with asyncio.timeout(TIMEOUT_S):
        async for line in service.stdout:
            if text in line.decode():
                return int((re.findall(r"term (\d+)", line.decode()) or ["0"])[0])
    raise AssertionError("the process exited")


@pytest.fixture(scope="module")
def example(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the example, with its packages installed."""
    if not (NODE and shutil.which("npm")):
        unavailable("no Node.js or npm: scripts/setup installs them")
    root = tmp_path_factory.mktemp("javascript")
    example = root / "examples" / "javascript"
    shutil.copytree(ROOT / "examples" / "javascript", example)
    (root / "proto").symlink_to(ROOT / "proto")
    install = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"]
    subprocess.run(install, cwd=example, check=True)
    return example


async def test_a_javascript_member_survives_a_node_failure_and_hands_over(
    tmp_path: Path, example: Path
) -> None:
    async with LocalCluster(tmp_path / "nodes") as cluster:

        async def start(name: str) -> asyncio.subprocess.Process:
            log = tmp_path / f"{name}.log"
            program = str(example / "service.js")
            return await spawn(NODE, program, name, log=log, pipe=True, endpoints=cluster.endpoints)

        first = await start("gateway-1")
        term = await wait_for_output(first, "gateway-1 is primary, term")
        second = await start("gateway-2")
        # It reconnects to another node and keeps its role.
        await cluster.kill("n1")
        # On SIGTERM it stops working and leaves, so the role moves at once.
        first.terminate()
        assert await wait_for_output(second, "gateway-2 is primary, term") > term
        second.kill()
        await asyncio.gather(first.wait(), second.wait())
        # After a crash, its id is refused until the old lease has ended.
        restarted = await start("gateway-2")
        assert await wait_for_output(restarted, "gateway-2 is primary, term") > term
        restarted.kill()
        await restarted.wait()


@pytest.mark.parametrize("kind", ROUTES)
async def test_grpc_js_works_with_tls(tmp_path: Path, example: Path, kind: str) -> None:
    async with open_route(tmp_path, kind) as route, AsyncExitStack() as stack:

        async def start(program: str, argument: str) -> asyncio.subprocess.Process:
            process = await spawn(
                *(NODE, str(example / program), argument),
                log=tmp_path / f"{argument}.log",
                pipe=True,
                endpoints=route.endpoints,
                variables=route.variables,
            )
            stack.push_async_callback(process.wait)
            stack.callback(lambda: process.returncode is None and process.kill())
            return process

        unknown = await start("watch.js", "ledger")
        assert await asyncio.wait_for(unknown.wait(), TIMEOUT_S) == 1
        assert re.search("NOT_FOUND: .*ledger", (tmp_path / "ledger.log").read_text())

        watch = await start("watch.js", "payments")
        await wait_for_output(watch, "no primary")
        member = await start("service.js", "gateway-1")
        term = await wait_for_output(member, "gateway-1 is primary, term")
        assert await wait_for_output(watch, "primary gateway-1") == term

        # For two leases it reports no demotion and no failed stream.
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(member.stdout.readline(), 6)
        assert "retries" not in (tmp_path / "gateway-1.log").read_text()
        async with route.admin() as client:
            assert (await client.primary("payments")).term == term
        member.terminate()
        await wait_for_output(member, "no longer primary: leaving")
        await wait_for_output(watch, "no primary")


SLOW_START = """
const { endpoints } = require('./environment')
const { Member } = require('./member')
new Member('payments', process.argv[2], {
  endpoints,
  onPromote: (term) => new Promise((resolve, reject) => {
    process.once('SIGUSR2', resolve)
    process.once('SIGHUP', () => reject(new Error('no cache')))
    console.log(`starting, term ${term}`)
  })
})
"""


async def test_a_javascript_member_serves_when_its_start_has_succeeded(
    tmp_path: Path, example: Path
) -> None:
    program = example / "slow.js"
    program.write_text(SLOW_START)
    async with (
        LocalCluster(tmp_path / "nodes", nodes=1) as cluster,
        coord.Client(cluster.endpoints) as client,
        AsyncExitStack() as stack,
    ):

        async def start(name: str) -> asyncio.subprocess.Process:
            log = tmp_path / f"{name}.log"
            process = await spawn(
                NODE, str(program), name, log=log, pipe=True, endpoints=cluster.endpoints
            )
            stack.push_async_callback(process.wait)
            stack.callback(process.kill)
            return process

        async def shows(member: str, state: str) -> bool:
            primary = await client.primary("payments")
            return primary is not None and (primary.member, primary.state) == (member, state)

        first = await start("a")
        await wait_for_output(first, "starting")
        second = await start("b")
        assert await shows("a", "starting")
        first.send_signal(signal.SIGHUP)
        await wait_for_output(second, "starting")
        assert await shows("b", "starting")
        second.send_signal(signal.SIGUSR2)
        await eventually(lambda: shows("b", "serving"))
