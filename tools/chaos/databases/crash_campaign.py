"""Crashes the hosts of a three-member database group while clients write to every server.

The group runs with synchronous = "strict". After each round, all three servers must have every
acknowledged commit, and at no time may two servers be writable. The seed fixes the events and
the boot orders, but not the timing. PG_BIN and MYSQL_BIN select the server binaries.

PostgreSQL archives its WAL, and the archive fails in some rounds. At the end it must have no gap,
and a recovery from a base backup and the archive must have every acknowledged commit.

With --synchronous-count, standbys are also slowed and frozen before and during the crashes. For
PostgreSQL, every promotable standby must then have each commit as soon as it is acknowledged.
--synchronous-quorum does the same with quorum commit, and alternates the quorum between 1 and 2.

With --unsynced-relay-logs, MariaDB and MySQL run with sync_relay_log = false, and each crash is a
power cut that drops what was not synced. That needs root.

Further clients cancel their statements after a timeout. A commit that succeeds because of that must
be on the primary or in a set of replaced data, and the group may wait for the member that has it.

Exit status: 0 passed; 1 failed; 2 wrong usage; 3 a database is not installed.
"""

import argparse
import json
import random
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import nullcontext, suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from itertools import count, permutations

from coord.agent.databases.lineage import continuity
from tools.chaos.databases.archive_faults import ArchiveFaults
from tools.chaos.databases.sync_changes import SyncChanges
from tools.harness.databases import SQL_ERRORS, Cluster, Host, wait_for
from tools.harness.power import add_disk, cut_power
from tools.harness.servers import DATABASES, bin_dir

LOG_TAIL = 20_000
NOTE = "commit-{0}."
INSERT = f"INSERT INTO shop.t VALUES ({{0}}, '{NOTE}')"
EVENTS = ("primary", "standby", "outage", "failover-outage")


@dataclass
class Result:
    database: str
    seed: int
    rounds: list[dict[str, object]] = field(default_factory=list)
    acknowledged: int = 0
    cancelled: int = 0
    only_kept: int = 0
    lost: int = 0
    two_writable: int = 0
    archive_outages: int = 0
    slow_standbys: int = 0
    promotable_checks: int = 0
    error: str = ""
    logs: str = ""

    @property
    def passed(self) -> bool:
        return bool(self.acknowledged) and not (self.lost or self.two_writable or self.error)


def both_writable(first: Callable[[], bool], second: Callable[[], bool]) -> bool:
    """The first is queried again, so that a failover between the two queries does not count."""
    return first() and second() and first()


class Clients:
    """One writer for each server, and a thread that looks for two writable servers."""

    def __init__(self, cluster: Cluster) -> None:
        self.acknowledged: list[int] = []
        self.cancelled: list[int] = []
        """Commits that were reported as successful, perhaps only because of a cancellation."""
        self.only_kept: set[int] = set()
        self.two_writable = 0
        self._cluster = cluster
        self._user = "coord" if cluster.database == "postgres" else "app"
        self._numbers = count(1)
        self._stopped = threading.Event()
        jobs: list[Callable[[], None]] = [self._watch]
        jobs += [partial(self._write, host) for host in cluster.hosts]
        jobs += [partial(self._write_impatiently, host) for host in cluster.hosts]
        self._threads = [threading.Thread(target=job, daemon=True) for job in jobs]

    def start(self, primary: Host) -> None:
        primary.sql("ALTER TABLE shop.t ADD note text")
        # Not the superuser, whom MariaDB's read_only does not stop.
        if self._cluster.database != "postgres":
            primary.sql(
                f"CREATE USER app@'127.0.0.1' IDENTIFIED BY '{self._cluster.password}'",
                "GRANT INSERT ON shop.t TO app@'127.0.0.1'",
            )
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stopped.set()

    def wait_for_commits(self, unless: Callable[[], bool] = bool) -> None:
        wanted = len(self.acknowledged) + 10
        wait_for(lambda: len(self.acknowledged) >= wanted or unless(), "commits are acknowledged")
        assert all(thread.is_alive() for thread in self._threads), "a client thread has failed"

    def missing(self, host: Host, among: set[int]) -> set[int]:
        return among - self.only_kept - {n for (n,) in host.sql("SELECT n FROM shop.t")}

    def _write(self, host: Host) -> None:
        while not self._stopped.wait(0.3):
            with (
                suppress(*SQL_ERRORS),
                host.connect(user=self._user) as connection,
                connection.cursor() as cursor,
            ):
                while not self._stopped.wait(0.005):
                    number = next(self._numbers)
                    cursor.execute(INSERT.format(number))
                    self.acknowledged.append(number)

    def _write_impatiently(self, host: Host) -> None:
        with ThreadPoolExecutor(1) as pool:
            while not self._stopped.wait(0.5):
                with suppress(*SQL_ERRORS), host.connect(user=self._user) as connection:
                    while not self._stopped.wait(0.05):
                        number = next(self._numbers)
                        commit = pool.submit(connection.cursor().execute, INSERT.format(number))
                        if late := wait([commit], random.choice((0.002, 0.05, 1))).not_done:
                            with suppress(*SQL_ERRORS):
                                host.cancel(connection)
                        commit.result()
                        if late:
                            self.cancelled.append(number)

    def _watch(self) -> None:
        while not self._stopped.wait(0.2):
            for one, other in permutations(filter(Host.writable, self._cluster.hosts), 2):
                self.two_writable += both_writable(one.writable, other.writable)


def reboot(host: Host) -> None:
    """Start a crashed host without the evidence that a real reboot invalidates."""
    continuity.clear(host.data)
    host.start()


def inject(
    cluster: Cluster, clients: Clients, event: str, rng: random.Random, lease: int
) -> list[Host]:
    """Crash hosts and boot them again. Return the boot order."""
    primary = cluster.primary()
    standbys = [host for host in cluster.hosts if host is not primary]
    down = [rng.choice(standbys) if event == "standby" else primary]
    crash = cluster.crash if cluster.settings.get("sync_relay_log", True) else cut_power
    if event != "outage":
        crash(*down)
        cancelled = "a commit was cancelled" in primary.log()[-LOG_TAIL:]
        clients.wait_for_commits(lambda: cancelled and "its data is stale" in cluster.status())
    if event.endswith("outage"):
        crash(*cluster.hosts)
        down = rng.sample([primary, *standbys], 3)
        if rng.random() < 0.5:
            cluster.stop_coordinator()
            cluster.start_coordinator()
        time.sleep(rng.choice((0, lease)))
    for host in down:
        reboot(host)
        if host is not down[-1]:
            # Sometimes long enough to be promoted without the hosts that are still down.
            time.sleep(rng.choice((0, 1, lease + 2)))
    return down


def verify(cluster: Cluster, clients: Clients, result: Result) -> None:
    clients.wait_for_commits()
    among = {*clients.acknowledged, *clients.cancelled}
    (lost,) = wait_for(lambda: [clients.missing(cluster.primary(), among)], "the primary answers")
    result.lost = len(lost)
    # MariaDB's KILL also completes the commits of other clients. MySQL's completes none.
    excused = {"postgres": set(clients.cancelled), "mariadb": among}.get(cluster.database, set())
    assert lost <= excused, f"acknowledged commits are lost: {sorted(lost - excused)[:10]}"
    wait_for(
        lambda: all(any(host.kept(NOTE.format(n)) for host in cluster.hosts) for n in lost),
        f"commits that the primary lacks are kept: {sorted(lost)[:10]}",
    )
    clients.only_kept |= lost
    result.lost, result.only_kept = 0, len(clients.only_kept)

    def complete() -> bool:
        standbys = [host for host in cluster.hosts if not host.writable()]
        serving = all(host.replicating() and host.probe("standby") == 200 for host in standbys)
        return (
            len(standbys) == 2 and serving and not any(clients.missing(h, among) for h in standbys)
        )

    wait_for(complete, "both standbys replicate and have every commit", timeout=150)
    primary = cluster.primary()
    for host in cluster.hosts:
        if host is not primary:
            cluster.wait_for_standby(host, primary)
    assert not clients.two_writable, "two servers were writable"


def schedule(events: Sequence[str], rng: random.Random) -> Iterator[str]:
    while True:
        yield from rng.sample(events, len(events))


def run(
    database: str,
    rounds: int,
    seed: int,
    events: Sequence[str] = EVENTS,
    lease: int = 4,
    synchronous_count: int | None = None,
    quorum: bool = False,
    unsynced: bool = False,
) -> Result:
    result, rng = Result(database, seed), random.Random(seed)
    with Cluster(database, synchronous="strict", lease=f"{lease}s", max_failovers=0) as cluster:
        clients = Clients(cluster)
        archive = ArchiveFaults(cluster, seed) if database == "postgres" else None
        cluster.settings["synchronous_count"] = synchronous_count
        cluster.settings["synchronous_quorum"] = 1 if quorum else None
        if unsynced:
            cluster.settings["sync_relay_log"] = False
            for host in cluster.hosts:
                add_disk(host)
        changes = SyncChanges(cluster, seed)
        try:
            cluster.bootstrap(*cluster.hosts)
            if archive:
                archive.begin()
            clients.start(cluster.primary())
            clients.wait_for_commits()
            for number, event in zip(range(1, rounds + 1), schedule(events, rng), strict=False):
                print(
                    f"{database} {number}/{rounds} {event}: ", end="", file=sys.stderr, flush=True
                )
                started = time.monotonic()
                if archive:
                    archive.before_crash()
                with changes.running() if synchronous_count or quorum else nullcontext():
                    if quorum:
                        cluster.settings["synchronous_quorum"] = rng.choice((1, 1, 2))
                        cluster.primary().reload()
                        time.sleep(rng.uniform(0, 3))
                    order = [host.name for host in inject(cluster, clients, event, rng, lease)]
                assert not changes.violations, (
                    f"a promotable standby lacked an acknowledged commit: {changes.violations[0]}"
                )
                verify(cluster, clients, result)
                seconds = round(time.monotonic() - started, 1)
                result.rounds.append({"event": event, "boot_order": order, "seconds": seconds})
                print(f"booted {', '.join(order)}; {seconds} s", file=sys.stderr)
            if archive:
                result.archive_outages = archive.outages
                archive.verify(list(clients.acknowledged))
        except (AssertionError, *SQL_ERRORS) as error:
            result.error = str(error) or repr(error)
            print(f"{result.error}\n{cluster.coordctl('status').stdout}", file=sys.stderr)
        finally:
            clients.stop()
        result.acknowledged, result.two_writable = len(clients.acknowledged), clients.two_writable
        result.cancelled = len(clients.cancelled)
        result.slow_standbys, result.promotable_checks = changes.faults, changes.checks
        if not result.passed:
            result.logs = tempfile.mkdtemp(prefix=f"coord-campaign-{database}-")
            for log in cluster.dir.glob("*.log"):
                shutil.copy(log, result.logs)
    return result


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="scripts/long/crash-database-hosts",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("databases", nargs="*", help=f"default: {' '.join(DATABASES)}")
    parser.add_argument("--rounds", type=int, default=8, help="for each database (default: 8)")
    parser.add_argument(
        "--seed",
        type=int,
        default=random.randrange(10**6),
        help="repeat the events of an earlier run",
    )
    parser.add_argument(
        "--events",
        nargs="+",
        choices=EVENTS,
        default=EVENTS,
        metavar="EVENT",
        help="what to crash: the primary, a standby, all hosts (outage), or the primary and after "
        "the failover all hosts (failover-outage); default: all four",
    )
    parser.add_argument("--lease", type=int, default=4, help="in seconds (default: 4)")
    parser.add_argument(
        "--synchronous-count",
        type=int,
        choices=(1, 2),
        help="set synchronous_count, and slow standbys down so that the synchronous ones change",
    )
    parser.add_argument(
        "--synchronous-quorum", action="store_true", help="the same with PostgreSQL's quorum commit"
    )
    parser.add_argument(
        "--unsynced-relay-logs", action="store_true", help="for MariaDB and MySQL: see above"
    )
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    options = parser.parse_args()
    if options.rounds < 1 or options.lease < 1:
        parser.error("--rounds and --lease must be at least 1")
    databases = options.databases or DATABASES
    for database in databases:
        if database not in DATABASES:
            parser.error(f"unknown database '{database}': choose from {', '.join(DATABASES)}")
        if database == "mariadb" and options.synchronous_count == 2:
            parser.error("MariaDB allows only --synchronous-count 1; name the other databases")
        if options.synchronous_quorum and (database != "postgres" or options.synchronous_count):
            parser.error("--synchronous-quorum is only for postgres, without --synchronous-count")
        if options.unsynced_relay_logs and database == "postgres":
            parser.error("PostgreSQL has no relay log; name the other databases")
        if bin_dir(database) is None:
            parser.exit(3, f"{database} is not installed: see scripts/setup\n")
    print(f"--seed {options.seed}", file=sys.stderr)
    arguments = (options.rounds, options.seed, options.events, options.lease)
    results = [
        run(
            one,
            *arguments,
            options.synchronous_count,
            options.synchronous_quorum,
            options.unsynced_relay_logs,
        )
        for one in databases
    ]
    if options.json:
        print(json.dumps([{**asdict(one), "passed": one.passed} for one in results], indent=2))
    else:
        for one in results:
            print(
                f"{one.database}: {len(one.rounds)} rounds, {one.acknowledged} commits, {one.lost} "
                f"lost, {one.cancelled} cancelled, {one.only_kept} only in replaced data, "
                f"two writable servers seen {one.two_writable} times: "
                + ("passed" if one.passed else f"FAILED, logs in {one.logs}")
            )
    return 0 if all(one.passed for one in results) else 1


if __name__ == "__main__":
    sys.exit(main())
