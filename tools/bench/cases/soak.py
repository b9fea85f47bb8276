"""Hours in minutes: thousands of members, one of them coming or going every second, and a fault
every ten. Do the nodes' memory, open files and journals stay as they are, once they are warm, and
does any healthy primary lose its role? One node is killed and restarted again and again; the others
live all the time, and are frozen, and lead in turn."""

import asyncio
import json
import os
import random
import signal
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from statistics import linear_regression, mean

from coord.daemon.local import LocalCluster, LocalNode, spawn
from coord.errors import Unavailable
from tools.bench.process_stats import rss_mb
from tools.bench.programs import build_command
from tools.bench.systems.coord.soak_members import group_of

LEASE_S = 10
EVERY_S = 10.0
"""From fault to fault."""
HELD_S = (0.5, 3.0)
"""Shorter than a lease: no primary may lose its role by a node's trouble."""
SAMPLE_S = 5.0
TIMEOUT_S = 600.0
"""Until everybody has joined: a minute on an idle machine."""
SNAPSHOT_EVERY = 1_000
"""Entries: about a minute and a half's. Else the log would grow for an hour."""
DISK_MB = 64
"""More than log and snapshot may ever take: the log is cut after 16 MiB, and kept for 16 more."""
FLAT = 0.05
"""So much may something seem to have grown since it was warm: measuring has its noise."""


@dataclass(slots=True)
class Sample:
    at_s: float
    rss_mb: dict[str, float] = field(default_factory=dict)
    files: dict[str, int] = field(default_factory=dict)
    journal_mb: dict[str, float] = field(default_factory=dict)

    @classmethod
    def of(cls, cluster: LocalCluster, at_s: float) -> "Sample":
        found = cls(at_s)
        for node in cluster.running:
            assert node.process is not None
            with suppress(OSError):  # It may end this very moment, and files may go.
                pid = node.process.pid
                found.rss_mb[node.name] = round(rss_mb(pid), 1)
                found.files[node.name] = len(os.listdir(f"/proc/{pid}/fd"))
                data = (cluster.folder / "data" / node.name).iterdir()
                size = sum(file.stat().st_size for file in data)
                found.journal_mb[node.name] = round(size / 1e6, 1)
        return found

    def line(self, seen: dict[str, int]) -> str:
        nodes = "   ".join(
            f"{name} {self.rss_mb[name]:6.1f} MB {self.files.get(name, 0):5} files "
            f"{self.journal_mb.get(name, 0):5.1f} MB on disk"
            for name in self.rss_mb
        )
        members = f"{seen.get('here', 0)} members, {seen.get('lost', 0)} roles lost"
        return f"{self.at_s:6.0f} s  {nodes}   {members}"


def grown(times_s: Sequence[float], values: Sequence[float]) -> float:
    """By which part of itself it grew meanwhile, by the straight line through all samples."""
    if len(set(times_s)) < 2 or not mean(values):
        return 0.0
    slope, _ = linear_regression(times_s, values)
    return slope * (times_s[-1] - times_s[0]) / mean(values)


async def measure(quick: bool, minutes: float = 0, members: int = 2_000) -> dict[str, object]:
    seconds = minutes * 60 or (50 if quick else 600)
    groups = sorted({group_of(number) for number in range(members)})
    settings = "".join(f'[[group]]\nname = "{name}"\nlease = "{LEASE_S}s"\n' for name in groups)
    # Unlike /tmp, /var/tmp is on a disk everywhere.
    with tempfile.TemporaryDirectory(prefix="coord-bench-", dir="/var/tmp") as folder:
        cluster = LocalCluster(Path(folder), settings=settings)
        storage = f"[storage]\nsnapshot_every = {SNAPSHOT_EVERY}"
        cluster.config.write_text(cluster.config.read_text().replace("[storage]", storage))
        async with cluster:
            crowd = await spawn(
                *(*build_command("coord", "soak_members"), str(members)),
                log=cluster.folder / "members.log",
                pipe=True,
                endpoints=cluster.endpoints,
            )
            try:
                return await soak(cluster, crowd, members, seconds)
            finally:
                with suppress(ProcessLookupError):
                    crowd.kill()
                await crowd.wait()


async def soak(
    cluster: LocalCluster, crowd: asyncio.subprocess.Process, members: int, seconds: float
) -> dict[str, object]:
    seen: dict[str, int] = {}

    async def listen(stream: asyncio.StreamReader) -> None:
        async for line in stream:
            seen.update(json.loads(line))

    assert crowd.stdout is not None
    listening = asyncio.create_task(listen(crowd.stdout))
    async with asyncio.timeout(TIMEOUT_S):
        while seen.get("here", 0) < members:
            print(f"{seen.get('here', 0)} members have joined", file=sys.stderr, flush=True)
            await asyncio.sleep(SAMPLE_S)
    lost, samples = seen["lost"], []
    began_s = time.monotonic()
    faults: list[str] = []
    trouble = asyncio.create_task(troubles(cluster, faults))
    while (passed_s := time.monotonic() - began_s) < seconds:
        samples.append(Sample.of(cluster, passed_s))
        print(samples[-1].line(seen), file=sys.stderr, flush=True)
        if crowd.returncode is not None or trouble.done():
            log = (cluster.folder / "members.log").read_text()[-1000:]
            raise Unavailable(f"the members or the faults broke off: {trouble}\n{log}")
        await asyncio.sleep(SAMPLE_S)
    for task in (trouble, listening):
        task.cancel()
    await asyncio.wait({trouble, listening})
    return verdict(samples, list(cluster.nodes)[:-1]) | {
        "members": members,
        "minutes": round(seconds / 60, 1),
        "faults": len(faults),
        "roles_lost": seen["lost"] - lost,
    }


async def troubles(cluster: LocalCluster, faults: list[str]) -> None:
    """Until cancelled; then nobody is left frozen. Notes whom it hits in `faults`."""
    *living, mortal = cluster.nodes.values()
    due_s = time.monotonic()
    while True:
        held_s = random.uniform(*HELD_S)
        victim = mortal if random.random() < 0.5 else random.choice(living)
        faults.append(victim.name)
        if victim is mortal:
            await cluster.kill(mortal.name)
            await asyncio.sleep(held_s)
            await cluster.start(mortal.name)
        else:
            await freeze(victim, held_s)
        due_s += EVERY_S
        await asyncio.sleep(due_s - time.monotonic())


async def freeze(node: LocalNode, held_s: float) -> None:
    assert node.process is not None
    node.process.send_signal(signal.SIGSTOP)
    try:
        await asyncio.sleep(held_s)
    finally:
        node.process.send_signal(signal.SIGCONT)


def verdict(samples: Sequence[Sample], living: Sequence[str]) -> dict[str, object]:
    """Of the nodes that lived all the time, from the middle on: by then all that has a bound has
    reached it."""
    warm = samples[len(samples) // 2 :]
    found: dict[str, object] = {}
    for name in living:
        for what in ("rss_mb", "files", "journal_mb"):
            known = [one for one in warm if name in getattr(one, what)]
            values = [getattr(one, what)[name] for one in known]
            found[f"{name}_{what}"] = values[-1] if values else None
            found[f"{name}_{what}_grown"] = round(grown([one.at_s for one in known], values), 3)
    growths = [found[f"{name}_{what}_grown"] for name in living for what in ("rss_mb", "files")]
    # The journal has teeth: it grows by a snapshot's distance, and is cut again.
    largest_mb = max(max(one.journal_mb.values(), default=0) for one in samples)
    found["largest_journal_mb"] = largest_mb
    found["flat"] = largest_mb < DISK_MB and all(
        isinstance(one, float) and one <= FLAT for one in growths
    )
    return found
