"""The base class for the systems that coord is compared with ("peers"), and their installation.

Each runs as three nodes on loopback with the interface of a LocalCluster. Its members print their
role changes in the same format as coord's.
"""

import asyncio
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar, NamedTuple

from coord.daemon.local import POLL_S, START_S, LocalCluster, LocalNode, spawn
from coord.errors import Unavailable
from tools.bench.cluster import GROUP, MemberGroup
from tools.bench.programs import CLIENTS, ROOT, UNPACKED, build_client_command, unpack

LIBRARIES = ("aetcd", "kazoo", "redis")
"""The commonly used client libraries, from PyPI."""


class PeerTiming(NamedTuple):
    lease_ms: int
    """How long a primary may be unresponsive before it is replaced."""
    timer_ms: int
    """The other setting that failover time depends on; see `PeerCluster.timer`."""


class PeerCluster(LocalCluster):
    """Three nodes of another system. LocalCluster provides the ports and process management."""

    name: ClassVar[str]
    """Its package in tools.bench.systems."""
    unpacked_packages: ClassVar[tuple[str, ...]] = ()
    """Debian packages to unpack only. Installing them would enable and start a service."""
    system_packages: ClassVar[tuple[str, ...]] = ()
    """Debian packages to install. They must not contain a service."""
    program: ClassVar[str]
    """The executable that a node runs."""
    file: ClassVar[str] = ""
    """A file that must exist too, for a generic executable such as `java`."""
    timer: ClassVar[str]
    """The system's name for `PeerTiming.timer_ms`, with {} for the value."""
    candidates: ClassVar[Sequence[PeerTiming]]
    """The settings to try for a fast failover, shortest first."""
    default_timing: ClassVar[PeerTiming]
    """The setting for all other benchmarks. Short timers cost CPU and cause elections under
    load."""
    shipped_timing: ClassVar[PeerTiming]
    """What a user gets who changes nothing in the server and its usual client."""
    when_partitioned: ClassVar[str]
    """What a primary does when it is partitioned from all nodes."""
    has_load_generators: ClassVar[bool] = True
    """False for a system without client sessions and a replicated log."""

    def __init__(self, folder: Path, timing: PeerTiming) -> None:
        super().__init__(folder, settings="")
        self.timing = timing

    @classmethod
    def is_installed(cls) -> bool:
        return Path(cls.find_program()).is_absolute() and Path(cls.file).exists()

    @classmethod
    def find_program(cls) -> str:
        """Return the executable's path, or its bare name if it is not installed."""
        unpacked = UNPACKED / "usr/bin" / cls.program
        return shutil.which(cls.program) or shutil.which(unpacked) or cls.program

    @classmethod
    def upgrade(cls) -> None:
        """Get a newer version if the installed one is too old to compare with."""

    def command(self, node: LocalNode) -> Sequence[str]:
        """Return a node's arguments, and write its configuration file if it needs one."""
        raise NotImplementedError

    async def start(self, name: str) -> None:
        node = self.nodes[name]
        if not node.running:
            log = self.folder / f"{name}.log"
            command = (*node.place.enter, self.find_program(), *self.command(node))
            node.process = await spawn(*command, log=log)

    async def find_leader(self) -> str | None:
        """Return the leader if all running nodes follow it and have caught up."""
        raise NotImplementedError

    async def ready(self, timeout_s: float = START_S) -> str:
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    if leader := await self.find_leader():
                        return leader
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            message = f"{self.program} did not agree on a leader within {timeout_s:g} s"
            raise Unavailable(message) from None

    async def leader(self, timeout_s: float = START_S) -> str:
        return await self.ready(timeout_s)

    def member_command(self, name: str) -> Sequence[str]:
        """Return the command that runs a member."""
        return (*build_client_command(self.name, "member"), GROUP, name, str(self.timing.lease_ms))

    async def has_discovered(self, members: int) -> bool:
        """Return whether the system has discovered this many members, if it needs to."""
        return True


class PeerMemberGroup(MemberGroup):
    """Members of another system. Each reports by itself that it has joined."""

    settle_poll_s = 0.5
    """Asking the sentinels starts six processes."""

    def member_command(self, name: str) -> Sequence[str]:
        assert isinstance(self.cluster, PeerCluster)
        return self.cluster.member_command(name)

    async def is_settled(self) -> bool:
        assert isinstance(self.cluster, PeerCluster)
        running = [member for member in self.members.values() if member.process.returncode is None]
        return (
            len(running) == len(self.names)
            and all(member.changes for member in running)
            and sum(member.primary for member in running) == 1
            and await self.cluster.has_discovered(len(running))
        )


def install(peer_clusters: Sequence[type[PeerCluster]]) -> None:
    """Install the client libraries and any missing servers, without adding a system service."""
    if not (CLIENTS / "installed").exists():
        print("installing the peers' clients ...", file=sys.stderr)
        subprocess.run((sys.executable, "-m", "venv", "--clear", CLIENTS), check=True)
        pip = (CLIENTS / "bin/python", "-m", "pip", "install", "--quiet", *LIBRARIES)
        subprocess.run(pip, check=True, stdout=sys.stderr)
        (CLIENTS / "installed").touch()
    for peer in peer_clusters:
        peer.upgrade()
    missing = [peer for peer in peer_clusters if not peer.is_installed()]
    for peer in missing:
        if peer.system_packages:
            script = 'only_to_run=yes; source scripts/setup && install_system_packages "$@"'
            command = ("bash", "-c", script, "bash", *peer.system_packages)
            subprocess.run(command, cwd=ROOT, stdout=sys.stderr)
        if peer.unpacked_packages and shutil.which("apt-get"):
            unpack(peer.unpacked_packages, UNPACKED)
        if not peer.is_installed():
            packages = " ".join(sorted({*peer.system_packages, *peer.unpacked_packages}))
            raise Unavailable(f"{peer.name} is missing: install it (on Debian: {packages})")
