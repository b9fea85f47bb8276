"""Programs that start something inside a lock do what they did under their own release."""

import re

import pytest

import coord.testing
from coord.client.callbacks import processes
from tests.support.client.programs import Programs
from tests.support.releases.recordings import RELEASES

pytestmark = pytest.mark.slow

KINDS = ("thread", "task", "job", "process")
PROGRAM = """
import asyncio, subprocess, sys, threading, coord, coord.sync
from concurrent.futures import ThreadPoolExecutor

options = {"track_work": True} if "track" in sys.argv else {}
finish, pool = threading.Event(), ThreadPoolExecutor()

async def main():
    with coord.sync.lock("thread", **options):
        threading.Thread(target=finish.wait).start()
    async with coord.lock("task", **options):
        task = asyncio.create_task(asyncio.to_thread(finish.wait))
        await asyncio.sleep(0)
    async with coord.lock("job", **options):
        pool.submit(finish.wait)
    with coord.sync.lock("process", **options):
        print("child", subprocess.Popen(["sleep", "99"]).pid)
    for kind in ("thread", "task", "job", "process"):
        try:
            async with coord.lock(kind, timeout_ms=int(sys.argv[1])):
                print(kind, "is free")
        except TimeoutError:
            print(kind, "is held")
    finish.set()
    await task

print(coord.__file__)
asyncio.run(main())
"""


@pytest.mark.parametrize("upgraded", [False, True])
@pytest.mark.parametrize(("commit", "waits"), [("546d071", False), ("4e43bc5", True)])
def test_what_a_block_has_started(tmp_path, commit, waits, upgraded):
    (release,) = (one for one in RELEASES if one.commit == commit)
    settings = "".join(
        f'[[group]]\nname = "{kind}"\nlease = "60s"\nrelease_timeout = "100ms"\n' for kind in KINDS
    )
    with (
        coord.testing.Cluster(nodes=1, groups=[], settings=settings) as cluster,
        Programs(tmp_path, cluster.endpoints) as programs,
    ):
        variables = {} if upgraded else {"PYTHONPATH": str(release.installed)}
        arguments = "0" if waits else "10000", "track" if waits and upgraded else ""
        output = programs.start("-c", PROGRAM, *arguments, **variables).finish()
        child = processes.find(int(re.search(r"child (\d+)", output)[1]))
    assert (coord.__file__ in output) == upgraded
    assert re.findall(r"is (free|held)\n", output) == ["held" if waits else "free"] * len(KINDS)
    assert (child is None) == waits
