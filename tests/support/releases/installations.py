"""Runs nodes and programs from the installation of another release."""

import sys
from pathlib import Path

import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.daemon.local import LocalCluster, Place, spawn
from coord.wire.states import decode_state
from tools.polling import eventually


def run_from(installation: Path) -> Place:
    """Runs a process in `installation`, where Python then finds `coord` first."""
    return Place(enter=("/usr/bin/env", "-C", str(installation)))


async def feature_level(cluster: LocalCluster) -> int:
    async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
        backup = await admin_pb2_grpc.AdminServiceStub(channel).Backup(admin_pb2.BackupRequest())
    return decode_state(backup.state).feature_level


async def reaches_level(cluster: LocalCluster, level: int) -> None:
    async def reached() -> bool:
        return await feature_level(cluster) == level

    await eventually(reached)


async def restart_node(cluster: LocalCluster, name: str, place: Place) -> None:
    """Restarts a node from another installation, as `systemctl restart` does after an upgrade."""
    await cluster.stop(name)
    cluster.nodes[name].place = place
    await cluster.start(name)
    await cluster.ready()


OLD_SERVICE = """
import asyncio, os, coord

assert coord.__file__.startswith(os.getcwd())

async def main():
    async with coord.Member(
        "payments",
        "old",
        on_promote=lambda grant: print("promoted", grant.term, flush=True),
        on_demote=lambda grant: print("demoted", grant.term, flush=True),
    ):
        await asyncio.Event().wait()

asyncio.run(main())
"""
COORDCTL = "from coord.cli.main import main; main()"


async def python(installation, cluster, *arguments):
    return await spawn(
        *(*run_from(installation).enter, sys.executable, *arguments),
        log=cluster.folder / "clients.log",
        pipe=True,
        endpoints=cluster.endpoints,
    )


async def succeeds(installation, cluster, *arguments):
    process = await python(installation, cluster, *arguments)
    await process.communicate()
    assert process.returncode == 0, (cluster.folder / "clients.log").read_text()
