"""What happens to an installation. To add an event, write its function and list it at the end.

The function returns when the event is over, with figures that show its effect. It raises NoEffect
if it had none. The trial then waits until the installation has recovered.
"""

import math
import operator
import os
import random
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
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
BOOT_S, LOST_S, RATE_S = 10, 60, 3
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


def reboot_hosts(on: Installation) -> Effect:
    times = 0
    for host in _in_turn(on):
        host.shut_down()
        time.sleep(BOOT_S * on.scale)
        host.boot()
        times += 1
    return {"times": times}


def lose_hosts(on: Installation) -> Effect:
    """A host returns early once every worker commits without it."""
    rates = []
    for host in _in_turn(on):
        host.cut_power()
        cut_s = time.monotonic()
        end_s = cut_s + LOST_S * on.scale - RATE_S
        while time.monotonic() < end_s and not on.application.served_since(cut_s):
            time.sleep(0.1)
        from_s = time.monotonic()
        time.sleep(RATE_S)
        rates.append(on.application.commits_within(from_s, from_s + RATE_S) / RATE_S)
        host.boot()
    return {"times": len(rates), "commits_per_s_without_host": round(min(rates))}


def cut_all(on: Installation) -> Effect:
    """No service starts until all hosts are up, or it would delay them on the shared cores."""
    _at_once(host.cut_power for host in on.hosts)
    effect = _expect_no_commit(on.application, BOOT_S * on.scale)
    began_s = time.monotonic()
    _at_once(host.power_on for host in on.hosts)
    _at_once(host.start_services for host in on.hosts)
    return effect | {"boot_s": round(time.monotonic() - began_s, 2)}


def _at_once(steps: Iterable[Callable[[], None]]) -> None:
    with ThreadPoolExecutor() as threads:
        list(threads.map(operator.call, steps))


def _in_turn(on: Installation) -> Iterator[Host]:
    """The primary's host comes last, so that every system loses its primary once."""
    is_standby = partial(on.database.query, on.database.is_standby)
    for host in sorted(on.hosts, key=lambda host: not is_standby(server=host.address)[0]):
        yield host
        if not on.recovers():
            return


def _expect_no_commit(application: Application, seconds: float) -> Effect:
    from_s = time.monotonic()
    time.sleep(seconds)
    if commits := application.commits_within(from_s, to_s := time.monotonic()):
        raise NoEffect(f"{commits} requests were committed while that should be impossible")
    return {"blocked_s": round(to_s - from_s, 2)}


class Event(NamedTuple):
    title: str
    act: Callable[[Installation], Effect]


HOST_EVENTS = {
    "reboot": Event(f"Each host reboots in turn, in {BOOT_S} s", reboot_hosts),
    "lost_host": Event(f"Each host in turn loses power for up to {LOST_S} s", lose_hosts),
    "power_cut": Event(f"All hosts lose power for {BOOT_S} s", cut_all),
}
LOAD_EVENTS = {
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
EVENTS = HOST_EVENTS | LOAD_EVENTS
"""In the order in which they run. Checkpoints and vacuum go on long after the import."""
