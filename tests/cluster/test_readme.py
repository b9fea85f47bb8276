"""Runs two copies of the README's first program and kills the primary."""

import asyncio
import re
import sys
from pathlib import Path

import pytest

from coord.daemon.local import LocalCluster, spawn

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parent.parent.parent
TIMEOUT_S = 60


async def until_primary(gateway: asyncio.subprocess.Process) -> int:
    """Reads the program's output until it reports the primary role; returns the term."""
    assert gateway.stdout is not None
    async with asyncio.timeout(TIMEOUT_S):
        async for line in gateway.stdout:
            role, term = line.decode().split()
            if role == "primary":
                return int(term)
    raise AssertionError("the program exited before it became primary")


async def test_the_first_program_fails_over(tmp_path: Path) -> None:
    programs = re.findall(r"^```python\n(.*?)^```", (ROOT / "README.md").read_text(), re.M | re.S)
    async with LocalCluster(tmp_path) as cluster:
        program = re.sub(r"(?m)^NODES = .*", f"NODES = {cluster.endpoints}", programs[0])
        assert cluster.endpoints[0] in program
        (tmp_path / "gateway.py").write_text(program)

        async def start(name: str) -> asyncio.subprocess.Process:
            path = str(tmp_path / "gateway.py")
            log = tmp_path / f"{name}.log"
            return await spawn(sys.executable, "-u", path, name, log=log, pipe=True)

        first = await start("gateway-1")
        term = await until_primary(first)
        second = await start("gateway-2")
        assert second.stdout is not None
        async with asyncio.timeout(TIMEOUT_S):
            assert await second.stdout.readline() == b"standby None\n"
        first.kill()
        assert await until_primary(second) > term
        second.kill()
        await asyncio.gather(first.wait(), second.wait())
