"""One worker of a pool: runs the jobs of the slots that it owns.

    python worker.py worker-1 --jobs jobs.db

Start as many as you like, on as many machines as reach the table; coord shares the slots out. The
nodes' addresses come from COORD_ENDPOINTS (host:port,host:port,...).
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
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS jobs (id TEXT PRIMARY KEY, account TEXT, slot INTEGER, worker TEXT);
CREATE TABLE IF NOT EXISTS runs (job TEXT, worker TEXT, term INTEGER);
"""
"""`runs` would take a job twice: so that it would show."""
LOOK_EVERY_S = 0.2
"""If nobody rings: jobs of a slot that was taken over were announced to its last owner."""


class Jobs:
    def __init__(self, file: Path) -> None:
        self._file = file
        self._guards: dict[int, SQLiteGuard] = {}
        with closing(sqlite3.connect(file)) as database:
            database.executescript(TABLES)

    def run_next(self, slot: int, term: int, worker: str) -> bool:
        """Runs one job of this slot; False: there is none. Raises StaleTerm, and runs nothing, if
        the slot has a newer owner.

        Check, job and its mark are one transaction: whoever dies in the midst of it has not run it.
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
            # Here the real work would be done, with its results written to this database.
            database.execute("INSERT INTO runs VALUES (?, ?, ?)", (*job, worker, term))
            database.execute("UPDATE jobs SET worker = ? WHERE id = ?", (worker, *job))
            return True


def main() -> None:
    options = argparse.ArgumentParser(description="A worker of a sharded pool.")
    options.add_argument("name")
    options.add_argument("--jobs", type=Path, default=Path("jobs.db"))
    chosen = options.parse_args()

    jobs = Jobs(chosen.jobs)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as bell:
        bell.bind(("127.0.0.1", 0))
        bell.settimeout(LOOK_EVERY_S)
        address = f"127.0.0.1:{bell.getsockname()[1]}"
        with coord.sync.Member(GROUP, chosen.name, address=address) as member:
            while True:
                for slot, term in member.terms().items():
                    with suppress(StaleTerm):  # Somebody else owns it by now, and will run them.
                        # Asked again for each job: a lease may end in the midst of many.
                        while member.term(slot) == term and jobs.run_next(slot, term, chosen.name):
                            pass
                with suppress(TimeoutError):
                    bell.recv(1)


if __name__ == "__main__":
    main()
