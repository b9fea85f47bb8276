"""Slows standbys so that the synchronous ones change, and checks the promotable ones meanwhile."""

import random
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from coord.agent.databases.lineage.group_record import SLACK
from tools.harness.databases import SQL_ERRORS, Cluster, Host
from tools.harness.slow_standby import slowed

POSITION = "SELECT pg_current_wal_insert_lsn() - '0/0'"
COMMIT = "SELECT pg_logical_emit_message(true, 'campaign', '')"
STORED = """
SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'
WHERE pg_is_in_recovery() AND pg_last_wal_receive_lsn() IS NOT NULL"""
"""No row while a restarted standby has yet to find the end of its WAL."""


class SyncChanges:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.faults = 0
        self.checks = 0
        self.violations: list[str] = []
        self._cluster = cluster
        self._rng = random.Random(seed)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Enters at a random moment of the first fault, or of the change that it causes."""
        ended, delay_s = threading.Event(), self._rng.uniform(1, 6)
        slow = threading.Thread(target=self._slow_down, args=(ended,), daemon=True)
        slow.start()
        if self._cluster.database == "postgres":
            for host in self._cluster.hosts:
                threading.Thread(target=self._check, args=(host, ended), daemon=True).start()
        try:
            ended.wait(delay_s)
            yield
        finally:
            ended.set()
            slow.join()

    def _slow_down(self, ended: threading.Event) -> None:
        cluster, rng = self._cluster, self._rng
        while not ended.wait(0.2):
            with suppress(*SQL_ERRORS):
                listed = cluster.promotable()
                standbys = [host for host in cluster.hosts if host.name not in listed[:1]]
                synchronous = [host for host in standbys if host.name in listed]
                host = rng.choice(synchronous if synchronous and rng.random() < 0.8 else standbys)
                pause_s = rng.choice((None, 0.3))
                with slowed(host, pause_s, discard=rng.random() < 0.5):
                    self.faults += 1
                    ended.wait(rng.uniform(3, 6) if pause_s else rng.uniform(1.5, 4))

    def _check(self, primary: Host, ended: threading.Event) -> None:
        """The standbys that are listed after a commit was acknowledged must have it, except for the
        slack. A crash would show a violation only if it came at that very moment."""
        while not ended.wait(0.3):
            with suppress(*SQL_ERRORS), primary.connect() as connection:
                while not ended.wait(0.02):
                    (before,) = connection.execute(POSITION).fetchone()
                    connection.execute(COMMIT)
                    record = self._cluster.record()
                    hosts = (one for one in self._cluster.hosts if one.name in record.heirs[1:])
                    stored = {one: at for one in hosts if (at := one.value(STORED)) is not None}
                    self.checks += len(stored)
                    slack = int(record.lineage.position.partition(SLACK)[2] or 0)
                    if sum(at <= before for at in stored.values()) > slack:
                        self.violations.append(f"{stored}, commit after {before}")
