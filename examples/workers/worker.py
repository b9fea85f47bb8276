"""One worker of a pool. It runs the jobs of the slots that it owns.

    python worker.py worker-1 --jobs jobs.db

Start any number, on any machines that can reach the table; coord distributes the slots. The nodes'
addresses come from COORD_ENDPOINTS (host:port,host:port,...).
"""

import argparse
import socket
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

import coord.sync
from coord.errors import StaleTerm
from coord.fencing.sqlite import SQLiteGuard

GROUP = "workers"
TABLES = """
CREATE TABLE IF NOT EXISTS jobs (id TEXT PRIMARY KEY, account TEXT, slot INTEGER, worker TEXT);
CREATE TABLE IF NOT EXISTS runs (job TEXT, worker TEXT, term INTEGER);
"""
"""`runs` has no unique key, so that a job that ran twice would be visible."""
POLL_S = 0.2
"""Poll without a wakeup too: the wakeups for a newly acquired slot went to its previous owner."""


class Jobs:
    def __init__(self, file: Path) -> None:
        self._file = file
        self._guards: dict[int, SQLiteGuard] = {}
        with closing(sqlite3.connect(file)) as database:
            with suppress(sqlite3.OperationalError):  # It does not wait for other workers.
                database.execute("PRAGMA journal_mode = WAL")
            database.executescript(TABLES)

    def run_next(self, slot: int, term: int, worker: str) -> bool:
        """Run one job of this slot. Return False if there is none.

        Raises StaleTerm, and runs nothing, if the slot has a newer owner. The term check, the job
        and its completion are one transaction, so a worker that dies midway has not run the job.
        """
        guard = self._guards.get(slot)
        if guard is None:
            guard = SQLiteGuard(self._file, f"{GROUP}/{slot}", timeout_ms=10_000)
            self._guards[slot] = guard
        with guard.writing(term) as database:
            job = database.execute(
                "SELECT id FROM jobs WHERE slot = ? AND worker IS NULL ORDER BY rowid LIMIT 1",
                (slot,),
            ).fetchone()
            if job is None:
                return False
            # The real work goes here, and writes its results to this database.
            database.execute("INSERT INTO runs VALUES (?, ?, ?)", (*job, worker, term))
            database.execute("UPDATE jobs SET worker = ? WHERE id = ?", (worker, *job))
            return True


def main() -> None:
    parser = argparse.ArgumentParser(description="A worker of a sharded pool.")
    parser.add_argument("name", help="this worker's member name")
    parser.add_argument("--jobs", type=Path, default=Path("jobs.db"), help="the shared database")
    args = parser.parse_args()

    jobs = Jobs(args.jobs)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as wakeup:
        wakeup.bind(("127.0.0.1", 0))
        wakeup.settimeout(POLL_S)
        address = f"127.0.0.1:{wakeup.getsockname()[1]}"
        with coord.sync.Member(GROUP, args.name, address=address) as member:
            while True:
                for slot, term in member.terms().items():
                    with suppress(StaleTerm):  # The slot has a new owner, which runs its jobs.
                        # Check the term before each job, because the lease may expire meanwhile.
                        while member.term(slot) == term and jobs.run_next(slot, term, args.name):
                            pass
                with suppress(TimeoutError):
                    wakeup.recv(1)


if __name__ == "__main__":
    main()
