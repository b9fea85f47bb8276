"""The example in JavaScript: another language's gRPC, and its own lease keeper."""

import asyncio
import re
import shutil
import subprocess
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from coord.daemon.local import LocalCluster, spawn
from tests.cluster.routes import ROUTES, open_route

NODE = shutil.which("node")
ROOT = Path(__file__).parents[2]
TIMEOUT_S = 60


async def until_said(service: asyncio.subprocess.Process, what: str) -> int:
    """Reads on until the service says so; returns the term, if it names one."""
    assert service.stdout is not None
    async with asyncio.timeout(TIMEOUT_S):
        async for line in service.stdout:
            if what in line.decode():
                return int((re.findall(r"term (\d+)", line.decode()) or ["0"])[0])
    raise AssertionError("it ended")


@pytest.fixture(scope="module")
def example(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the example, with its packages installed."""
    if not (NODE and shutil.which("npm")):
        pytest.skip("no Node.js or npm: scripts/setup installs them")
    root = tmp_path_factory.mktemp("javascript")
    example = root / "examples" / "javascript"
    shutil.copytree(ROOT / "examples" / "javascript", example)
    (root / "proto").symlink_to(ROOT / "proto")
    install = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"]
    subprocess.run(install, cwd=example, check=True)
    return example


async def test_a_member_in_javascript_keeps_its_role_as_long_as_it_may(
    tmp_path: Path, example: Path
) -> None:
    async with LocalCluster(tmp_path / "nodes") as cluster:

        async def start(name: str) -> asyncio.subprocess.Process:
            log = tmp_path / f"{name}.log"
            program = str(example / "service.js")
            return await spawn(NODE, program, name, log=log, pipe=True, endpoints=cluster.endpoints)

        first = await start("gateway-1")
        term = await until_said(first, "gateway-1 is primary, term")
        second = await start("gateway-2")
        # Its node dies: it goes on with another one, and keeps its role.
        await cluster.kill("n1")
        # Asked to end, it ends its work first, and the role moves at once.
        first.terminate()
        assert await until_said(second, "gateway-2 is primary, term") > term
        second.kill()
        await asyncio.gather(first.wait(), second.wait())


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
        await until_said(watch, "no primary")
        member = await start("service.js", "gateway-1")
        term = await until_said(member, "gateway-1 is primary, term")
        assert await until_said(watch, "primary gateway-1") == term

        # For two leases it reports no demotion and no failed stream.
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(member.stdout.readline(), 6)
        assert "retries" not in (tmp_path / "gateway-1.log").read_text()
        async with route.admin() as client:
            assert (await client.primary("payments")).term == term
        member.terminate()
        await until_said(member, "primary no more: leaving")
        await until_said(watch, "no primary")
