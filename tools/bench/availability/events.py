"""What happens to an installation. To add an event, write its function and list it in EVENTS.

The function returns when the event is over, with figures that show its effect. It raises NoEffect
if it had none. The trial then waits until the installation has recovered.
"""

import math
import os
import random
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from tools.bench.availability.application import Application, join
from tools.bench.availability.databases import Database
from tools.bench.availability.disks import MB, MB_PER_S
from tools.bench.availability.hosts import TEMPORARY, Host, disconnected
from tools.bench.process_stats import MachineLoad

IMPORT_MB, FILE_MB = 750, 1000
ROWS_PER_MB = 1000
BURST_S = 2
"""nbdkit lets an idle disk save up this much of its rate."""
QUERIES_PER_CORE, QUERIES_S, BUSY_PERCENT = 8, 15, 90
INTERRUPTIONS, BETWEEN_S = 10, 3
JOB_TIMEOUT_S = 600
Effect = dict[str, float]


class NoEffect(Exception):
    """The event did not do what its title says, so its result would be meaningless."""


class Installation(NamedTuple):
    hosts: Sequence[Host]
    database: Database
    application: Application
    scale: float
    """The factor for loads, stalls and repetitions: 1, or less in a quick run."""
    recovers: Callable[[], bool]
    """Waits until the application and all servers work again. False if that takes too long."""


def import_table(on: Installation) -> Effect:
    rows, counts = round(IMPORT_MB * ROWS_PER_MB * on.scale), list[int]()

    def run_import() -> None:
        query = f"SELECT seq, repeat('x', 900) AS body FROM {on.database.series.format(rows)}"
        statements = (statement.format(query) for statement in on.database.imports)
        counts.extend(on.database.query(*statements, "SELECT count(*) FROM archive"))

    join([on.application.start_job(run_import)], JOB_TIMEOUT_S)
    if counts and counts != [rows]:
        raise NoEffect(f"the import succeeded with {counts[0]} of {rows} rows")
    return {"rows": sum(counts)}


def write_files(on: Installation) -> Effect:
    size_mb, path = round(FILE_MB * on.scale), f"{TEMPORARY}/large"

    def write(host: Host) -> float:
        before_mb, began_s = host.disk.written_mb(), time.monotonic()
        host.run("dd", "if=/dev/zero", f"of={path}", f"bs={MB}", f"count={size_mb}", "conv=fsync")
        written_mb, took_s = host.disk.written_mb() - before_mb, time.monotonic() - began_s
        host.run("rm", path)
        if not size_mb <= written_mb <= 1.1 * MB_PER_S * (took_s + BURST_S):
            raise NoEffect(f"{host.name}'s disk wrote {written_mb:.0f} MB in {took_s:.1f} s")
        return written_mb / took_s

    with ThreadPoolExecutor(len(on.hosts)) as threads:
        return {"mb_per_s": round(min(threads.map(write, on.hosts)))}


def stall_disks(seconds: float, on: Installation) -> Effect:
    with ExitStack() as stack:
        for host in on.hosts:
            stack.enter_context(host.disk.stalled())
        return _expect_no_commit(on.application, seconds * on.scale)


def run_queries(on: Installation) -> Effect:
    query = f"SELECT max(md5(repeat(concat(seq), 100))) FROM {on.database.series.format(100_000)}"
    end_s, answers = time.monotonic() + QUERIES_S * on.scale, list[str]()

    def compute() -> None:
        while time.monotonic() < end_s:
            answers.extend(on.database.query(query))

    load, sessions = MachineLoad(), QUERIES_PER_CORE * (os.cpu_count() or 1)
    join([on.application.start_job(compute) for _ in range(sessions)], JOB_TIMEOUT_S)
    busy = round(load.percent())
    if busy < BUSY_PERCENT and not on.application.other_errors:
        raise NoEffect(f"the queries kept the cores only {busy} % busy")
    return {"queries": len(answers), "cpu_busy_percent": busy}


def interrupt_network(seconds: float, on: Installation) -> Effect:
    with disconnected(on.hosts):
        return _expect_no_commit(on.application, seconds)


def interrupt_often(seconds: float, on: Installation) -> Effect:
    """The outcome of a short pause depends on when it begins between two heartbeats."""
    blocked_s = []
    for _ in range(math.ceil(INTERRUPTIONS * on.scale)):
        blocked_s.append(interrupt_network(seconds, on)["blocked_s"])
        time.sleep(BETWEEN_S + random.random())
        if not on.recovers():
            break
    return {"times": len(blocked_s), "blocked_s": max(blocked_s)}


def _expect_no_commit(application: Application, seconds: float) -> Effect:
    from_s = time.monotonic()
    time.sleep(seconds)
    if commits := application.commits_within(from_s, to_s := time.monotonic()):
        raise NoEffect(f"{commits} requests were committed while that should be impossible")
    return {"blocked_s": round(to_s - from_s, 2)}


class Event(NamedTuple):
    title: str
    act: Callable[[Installation], Effect]


EVENTS = {
    "large_file": Event(f"A file of {FILE_MB:,} MB is written on every host", write_files),
    "stall_5s": Event("All disks stall for 5 s", partial(stall_disks, 5)),
    "stall_30s": Event("All disks stall for 30 s", partial(stall_disks, 30)),
    "cpu": Event(f"Queries use all cores for {QUERIES_S} s", run_queries),
    "network_1s": Event(
        f"The network is interrupted for 1 s, {INTERRUPTIONS} times", partial(interrupt_often, 1)
    ),
    "network_5s": Event("The network is interrupted for 5 s", partial(interrupt_network, 5)),
    "import": Event(f"An import of {IMPORT_MB} MB", import_table),
}
"""In the order in which they run. Checkpoints and vacuum go on long after the import."""
