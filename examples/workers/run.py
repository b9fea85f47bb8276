"""Run three nodes and three workers, kill one worker, add another, and check each job ran once.

python run.py [--json]
"""

import argparse
import asyncio
import json
import socket
import sqlite3
import sys
import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import coord
from coord.daemon.local import LocalCluster, spawn

GROUP = "workers"
SLOTS = 12
"""The group's slots: several for each worker, so that a dead worker's jobs are spread out."""
SETTINGS = f'[[group]]\nname = "{GROUP}"\nslots = {SLOTS}\nlease = "1s"\n'
JOBS, ACCOUNTS, BATCH = 300, 40, 20
TIMEOUT_S = 60.0
"""For steps that take a few seconds on an idle machine."""


class Jobs:
    """The producer's side of the job table. The workers create the table."""

    def __init__(self, file: Path) -> None:
        self._file = file
        # Changing the journal mode can fail while several workers open the file at once.
        with closing(sqlite3.connect(file)) as database:
            database.execute("PRAGMA journal_mode = WAL")

    def submit(self, job: str, account: str) -> int:
        """Add a job and return its slot. An account's jobs share a slot, so they run in order."""
        slot = coord.slot_for(account, SLOTS)
        with closing(sqlite3.connect(self._file, timeout=10)) as database, database:
            database.execute("INSERT INTO jobs VALUES (?, ?, ?, NULL)", (job, account, slot))
        return slot

    def runs(self) -> tuple[Counter[str], Counter[str]]:
        """Return how often each job ran, and how many jobs each worker ran."""
        with closing(sqlite3.connect(self._file, timeout=10)) as database:
            found = database.execute("SELECT job, worker FROM runs").fetchall()
        return Counter(job for job, _ in found), Counter(worker for _, worker in found)


class Pool:
    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.file = cluster.folder / "jobs.db"
        self.jobs = Jobs(self.file)
        self._workers: dict[str, asyncio.subprocess.Process] = {}

    async def start_worker(self, name: str) -> None:
        program = (sys.executable, str(Path(__file__).with_name("worker.py")), name)
        self._workers[name] = await spawn(
            *program,
            f"--jobs={self.file}",
            log=self.cluster.folder / f"{name}.log",
            endpoints=self.cluster.endpoints,
        )

    async def kill(self, name: str) -> None:
        self._workers[name].kill()
        await self._workers[name].wait()

    async def wait_for_owners(self, client: coord.Client, by: set[str]) -> None:
        """Wait until exactly these workers own all slots."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                members = [one for one in await client.members(GROUP) if one.slots]
                owned = sum(len(one.slots) for one in members)
                if owned == SLOTS and {one.member for one in members} == by:
                    return
                await asyncio.sleep(0.02)

    async def submit(self, client: coord.Client, number: int) -> None:
        """Insert a job, and wake the worker that owns its account."""
        account = f"account-{number % ACCOUNTS}"
        await asyncio.to_thread(self.jobs.submit, f"job-{number}", account)
        owner = await client.primary(GROUP, key=account)
        if owner is not None:  # Otherwise the slot's next owner finds the job.
            host, _, port = owner.address.rpartition(":")
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as wakeup:
                wakeup.sendto(b"!", (host, int(port)))

    async def submit_many(self, client: coord.Client, numbers: range) -> None:
        for first in range(numbers.start, numbers.stop, BATCH):
            batch = range(first, min(first + BATCH, numbers.stop))
            await asyncio.gather(*(self.submit(client, number) for number in batch))

    async def wait_until_done(self) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while len(self.jobs.runs()[0]) < JOBS:  # noqa: ASYNC110
                await asyncio.sleep(0.05)


async def run() -> dict[str, object]:
    with tempfile.TemporaryDirectory(prefix="coord-workers-") as folder:
        async with LocalCluster(Path(folder), settings=SETTINGS) as cluster:
            pool = Pool(cluster)
            async with coord.Client(cluster.endpoints) as client:
                names = {"worker-1", "worker-2", "worker-3"}
                for name in sorted(names):
                    await pool.start_worker(name)
                await pool.wait_for_owners(client, names)
                await pool.submit_many(client, range(JOBS // 3))
                await pool.kill("worker-1")
                killed_s = time.monotonic()
                await asyncio.gather(
                    pool.submit_many(client, range(JOBS // 3, JOBS * 2 // 3)),
                    pool.wait_for_owners(client, {"worker-2", "worker-3"}),
                )
                moved_s = time.monotonic() - killed_s
                await pool.start_worker("worker-4")
                await pool.wait_for_owners(client, {"worker-2", "worker-3", "worker-4"})
                await pool.submit_many(client, range(JOBS * 2 // 3, JOBS))
                await pool.wait_until_done()
            times, by_worker = pool.jobs.runs()
    return {
        "jobs": JOBS,
        "run_once": sum(count == 1 for count in times.values()),
        "run_twice": sum(count > 1 for count in times.values()),
        "lost": JOBS - len(times),
        "shared_out_ms": round(moved_s * 1000),
        "by_worker": dict(sorted(by_worker.items())),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description="A sharded worker pool: each job is run once.")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    result = asyncio.run(run())
    if args.json:
        print(json.dumps(result))
        return
    print(
        f"{result['jobs']} jobs: {result['run_once']} run once, {result['run_twice']} twice, ",
        end="",
    )
    print(f"{result['lost']} lost")
    print(f"a killed worker's slots were reassigned after {result['shared_out_ms']} ms")
    print(f"jobs by worker: {result['by_worker']}")


if __name__ == "__main__":
    main()
