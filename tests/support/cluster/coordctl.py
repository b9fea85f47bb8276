"""Runs coordctl against a cluster of real nodes."""

import asyncio
import sys

from click.testing import CliRunner

from coord.cli.main import cli
from coord.daemon.local import LocalCluster, spawn


async def invoke_coordctl(cluster, command):
    arguments = ["-e", ",".join(cluster.endpoints), *command.split()]
    return await asyncio.to_thread(CliRunner().invoke, cli, arguments)


TIMEOUT_S = 60


async def run_coordctl(cluster: LocalCluster, *arguments: str) -> tuple[int | None, str]:
    """Runs coordctl and returns its exit code and output, including stderr."""
    log = cluster.folder / f"coordctl-{'-'.join(arguments[:2])}.log"
    entry = "from coord.cli.main import main; main()"
    command = await spawn(
        *(sys.executable, "-c", entry, "--config", str(cluster.config), *arguments),
        log=log,
        pipe=True,
    )
    async with asyncio.timeout(TIMEOUT_S):
        output, _ = await command.communicate()
    return command.returncode, output.decode() + log.read_text()


async def coordctl(cluster: LocalCluster, *arguments: str, fails: bool = False) -> str:
    log = cluster.folder / "coordctl.log"
    process = await spawn(
        *(sys.executable, "-c", "from coord.cli.main import main; main()", *arguments),
        log=log,
        pipe=True,
        endpoints=cluster.endpoints,
    )
    async with asyncio.timeout(TIMEOUT_S):
        output, _ = await process.communicate()
    assert bool(process.returncode) == fails, log.read_text()
    return log.read_text() if fails else output.decode()
