"""Resource leaks under member churn and node faults.

Thousands of members run while one leaves and rejoins every second and a node fault occurs every ten
seconds. After warm-up, the nodes' memory, open files and journals must stay flat, and no healthy
primary may lose its role. One node is killed and restarted repeatedly. The others run throughout,
and are frozen and lead in turn.
"""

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
FAULT_INTERVAL_S = 10.0
"""The interval between faults."""
FAULT_DURATION_S = (0.5, 3.0)
"""A fault is shorter than a lease, so no primary may lose its role because of it."""
SAMPLE_S = 5.0
TIMEOUT_S = 600.0
"""For all members to join, which takes a minute on an idle machine."""
SNAPSHOT_EVERY = 1_000
"""About 90 s of log entries. With the default, the log would grow for an hour."""
DISK_MB = 64
"""Above the most that log and snapshot may use: compaction starts at 16 MiB and keeps 16 more."""
GROWTH_MAX = 0.05
"""The relative growth after warm-up that is accepted as measurement noise."""


@dataclass(slots=True)
class Sample:
    at_s: float
    rss_mb: dict[str, float] = field(default_factory=dict)
    files: dict[str, int] = field(default_factory=dict)
    journal_mb: dict[str, float] = field(default_factory=dict)

    @classmethod
    def collect(cls, cluster: LocalCluster, at_s: float) -> "Sample":
        found = cls(at_s)
        for node in cluster.running:
            assert node.process is not None
            with suppress(OSError):  # The process or a file may disappear meanwhile.
                pid = node.process.pid
                found.rss_mb[node.name] = round(rss_mb(pid), 1)
                found.files[node.name] = len(os.listdir(f"/proc/{pid}/fd"))
                data = (cluster.folder / "data" / node.name).iterdir()
                size = sum(file.stat().st_size for file in data)
                found.journal_mb[node.name] = round(size / 1e6, 1)
        return found

    def format(self, counts: dict[str, int]) -> str:
        nodes = "   ".join(
            f"{name} {self.rss_mb[name]:6.1f} MB {self.files.get(name, 0):5} files "
            f"{self.journal_mb.get(name, 0):5.1f} MB on disk"
            for name in self.rss_mb
        )
        members = f"{counts.get('joined', 0)} members, {counts.get('lost', 0)} roles lost"
        return f"{self.at_s:6.0f} s  {nodes}   {members}"


def estimate_growth(times_s: Sequence[float], values: Sequence[float]) -> float:
    """Return the growth over the period relative to the mean, by linear regression."""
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
            generator = await spawn(
                *(*build_command("coord", "soak_members"), str(members)),
                log=cluster.folder / "members.log",
                pipe=True,
                endpoints=cluster.endpoints,
            )
            try:
                return await soak(cluster, generator, members, seconds)
            finally:
                with suppress(ProcessLookupError):
                    generator.kill()
                await generator.wait()


async def soak(
    cluster: LocalCluster, generator: asyncio.subprocess.Process, members: int, seconds: float
) -> dict[str, object]:
    counts: dict[str, int] = {}

    async def read_counts(stream: asyncio.StreamReader) -> None:
        async for line in stream:
            counts.update(json.loads(line))

    assert generator.stdout is not None
    reader = asyncio.create_task(read_counts(generator.stdout))
    async with asyncio.timeout(TIMEOUT_S):
        while counts.get("joined", 0) < members:
            print(f"{counts.get('joined', 0)} members have joined", file=sys.stderr, flush=True)
            await asyncio.sleep(SAMPLE_S)
    lost, samples = counts["lost"], []
    started_s = time.monotonic()
    faults: list[str] = []
    injector = asyncio.create_task(inject_faults(cluster, faults))
    while (passed_s := time.monotonic() - started_s) < seconds:
        samples.append(Sample.collect(cluster, passed_s))
        print(samples[-1].format(counts), file=sys.stderr, flush=True)
        if generator.returncode is not None or injector.done():
            log = (cluster.folder / "members.log").read_text()[-1000:]
            raise Unavailable(
                f"the member process or the fault injection ended early: {injector}\n{log}"
            )
        await asyncio.sleep(SAMPLE_S)
    for task in (injector, reader):
        task.cancel()
    await asyncio.wait({injector, reader})
    return evaluate(samples, list(cluster.nodes)[:-1]) | {
        "members": members,
        "minutes": round(seconds / 60, 1),
        "faults": len(faults),
        "roles_lost": counts["lost"] - lost,
    }


async def inject_faults(cluster: LocalCluster, faults: list[str]) -> None:
    """Inject faults until cancelled, and leave no node frozen. Append each target to `faults`."""
    *survivors, killable = cluster.nodes.values()
    due_s = time.monotonic()
    while True:
        duration_s = random.uniform(*FAULT_DURATION_S)
        victim = killable if random.random() < 0.5 else random.choice(survivors)
        faults.append(victim.name)
        if victim is killable:
            await cluster.kill(killable.name)
            await asyncio.sleep(duration_s)
            await cluster.start(killable.name)
        else:
            await freeze(victim, duration_s)
        due_s += FAULT_INTERVAL_S
        await asyncio.sleep(due_s - time.monotonic())


async def freeze(node: LocalNode, duration_s: float) -> None:
    assert node.process is not None
    node.process.send_signal(signal.SIGSTOP)
    try:
        await asyncio.sleep(duration_s)
    finally:
        node.process.send_signal(signal.SIGCONT)


def evaluate(samples: Sequence[Sample], survivors: Sequence[str]) -> dict[str, object]:
    """Evaluate the nodes that were never killed.

    Only the second half of the run counts, by which time every bounded structure is full.
    """
    warm = samples[len(samples) // 2 :]
    found: dict[str, object] = {}
    for name in survivors:
        for metric in ("rss_mb", "files", "journal_mb"):
            present = [one for one in warm if name in getattr(one, metric)]
            values = [getattr(one, metric)[name] for one in present]
            found[f"{name}_{metric}"] = values[-1] if values else None
            found[f"{name}_{metric}_grown"] = round(
                estimate_growth([one.at_s for one in present], values), 3
            )
    growths = [
        found[f"{name}_{metric}_grown"] for name in survivors for metric in ("rss_mb", "files")
    ]
    # The journal's size is a sawtooth: it grows between snapshots and is then compacted.
    largest_mb = max(max(one.journal_mb.values(), default=0) for one in samples)
    found["largest_journal_mb"] = largest_mb
    found["flat"] = largest_mb < DISK_MB and all(
        isinstance(one, float) and one <= GROWTH_MAX for one in growths
    )
    return found
