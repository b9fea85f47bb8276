"""Other systems that keep one primary, behind the face of a LocalCluster: three nodes each, on
loopback and the same disk, and members whose programs tell their roles as ours do."""

import asyncio
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar, NamedTuple

from coord.daemon.local import POLL_S, START_S, LocalCluster, LocalNode, spawn
from coord.errors import Unavailable
from tools.bench.cluster import GROUP, Troupe
from tools.bench.programs import CLIENTS, ROOT, build_client_command

LIBRARIES = ("aetcd", "kazoo", "redis")
"""What members speak with their coordinators through; the ones people use, from PyPI."""


class Pace(NamedTuple):
    lease_ms: int
    """How long a primary may be silent."""
    timer_ms: int
    """The other time that its failovers depend on: see `Rival.timer`."""


class Rival(LocalCluster):
    """Its nodes, their ports, how to start, kill and find them: all but what is its own."""

    name: ClassVar[str]
    """Its package in tools.bench.systems."""
    package: ClassVar[str]
    """What Debian calls it."""
    program: ClassVar[str]
    """What a node runs."""
    file: ClassVar[str] = ""
    """What else it brings, where others have that program, too."""
    timer: ClassVar[str]
    """What it calls `Pace.timer_ms`, with {} for the number."""
    ladder: ClassVar[Sequence[Pace]]
    """The settings to try for a quick failover, the smallest first."""
    usual: ClassVar[Pace]
    """For everything else: quick timers would cost it CPU, and leaders under load."""
    cut_off: ClassVar[str]
    """What a primary does that reaches nobody any more."""
    has_load_generators: ClassVar[bool] = True
    """False for a system without client sessions and a replicated log."""

    def __init__(self, folder: Path, pace: Pace) -> None:
        super().__init__(folder, settings="")
        self.pace = pace

    @classmethod
    def installed(cls) -> bool:
        return bool(shutil.which(cls.program)) and Path(cls.file).exists()

    def command(self, node: LocalNode) -> Sequence[str]:
        """Its arguments. Writes its configuration, where it needs one."""
        raise NotImplementedError

    async def start(self, name: str) -> None:
        node = self.nodes[name]
        if not node.running:
            log = self.folder / f"{name}.log"
            program = shutil.which(self.program) or self.program
            node.process = await spawn(program, *self.command(node), log=log)

    async def agreed(self) -> str | None:
        """The leader, if all running nodes follow the same and have what it has."""
        raise NotImplementedError

    async def ready(self, timeout_s: float = START_S) -> str:
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    if leader := await self.agreed():
                        return leader
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            told = f"{self.program} did not agree on a leader within {timeout_s:g} s"
            raise Unavailable(told) from None

    async def leader(self, timeout_s: float = START_S) -> str:
        return await self.ready(timeout_s)

    def program_of(self, name: str) -> Sequence[str]:
        """What a member runs."""
        return (*build_client_command(self.name, "member"), GROUP, name, str(self.pace.lease_ms))

    async def sees(self, members: int) -> bool:
        """Whether it knows of so many, if it has to be asked."""
        return True


class RivalTroupe(Troupe):
    """Members of another system: they say themselves when they have joined."""

    def program(self, name: str) -> Sequence[str]:
        assert isinstance(self.cluster, Rival)
        return self.cluster.program_of(name)

    async def settled(self) -> bool:
        assert isinstance(self.cluster, Rival)
        living = [actor for actor in self.actors.values() if actor.process.returncode is None]
        return (
            len(living) == len(self.names)
            and all(actor.changes for actor in living)
            and sum(actor.primary for actor in living) == 1
            and await self.cluster.sees(len(living))
        )


def install(rivals: Sequence[type[Rival]]) -> None:
    """Their servers from the system's packages, their clients into an environment of their own."""
    if not (CLIENTS / "installed").exists():
        print("installing the peers' clients ...", file=sys.stderr)
        subprocess.run((sys.executable, "-m", "venv", "--clear", CLIENTS), check=True)
        pip = (CLIENTS / "bin/python", "-m", "pip", "install", "--quiet", *LIBRARIES)
        subprocess.run(pip, check=True, stdout=sys.stderr)
        (CLIENTS / "installed").touch()
    missing = [rival for rival in rivals if not rival.installed()]
    if missing:
        packages = " ".join(rival.package for rival in missing)
        script = f"source scripts/setup && install_system_packages {packages}"
        subprocess.run(("bash", "-c", script), check=True, cwd=ROOT, stdout=sys.stderr)
    for rival in missing:
        if not rival.installed():
            raise Unavailable(f"{rival.program} is not installed (Debian: {rival.package})")
