"""Installs one system and runs events on it. This program needs private namespaces.

Its arguments are the system, a folder for logs, the scale and the events. After each event it
prints a line of JSON.
"""

import json
import os
import random
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from tools.bench.availability.application import Application, find_lost, summarize
from tools.bench.availability.databases import Database
from tools.bench.availability.events import EVENTS, Installation
from tools.bench.availability.hosts import Host, create_switch
from tools.bench.availability.systems import SYSTEMS
from tools.bench.routed.callers import Request
from tools.bench.routed.connections import FAILURES, TABLE
from tools.chaos.network import run
from tools.polling import wait_for

MEMORY = Path("/dev/shm")
START_S, RECOVERY_S, ANSWER_S = 120, 300, 30
AFTER_S = 5
"""How long the application goes on after the recovery, to see late consequences."""


class Trial:
    def __init__(self, hosts: Sequence[Host], database: Database, scale: float, logs: Path) -> None:
        self._hosts, self._database, self._scale, self._logs = hosts, database, scale, logs
        self._requests: list[Request] = []
        """Those of all events so far, because an event can lose the commits of an earlier one."""
        self._lost: set[int] = set()
        for server in (*(host.address for host in hosts), ""):
            self._wait_for_row("SELECT 1", server, START_S)
        database.query(*TABLE)

    def run_event(self, name: str) -> dict[str, Any]:
        """Unless the result says `recovered`, lost commits are unknown and no event may follow."""
        application = Application(self._database.connect)
        self._wait_until_healthy(application, 1 + random.random())  # Varies the heartbeats' phase.
        if errors := {one.error for one in application.requests} - {""}:
            raise AssertionError(f"requests failed before the event {name}: {errors}")
        before_mb, began_s = [host.disk.written_mb() for host in self._hosts], time.monotonic()
        self._log(began_s, f"{name} begins")
        recovers = partial(_succeeds, lambda: self._wait_for_replication(application))
        on = Installation(self._hosts, self._database, application, self._scale, recovers)
        effect = EVENTS[name].act(on)
        self._log(ended_s := time.monotonic(), f"{name} ends")
        recovered = _succeeds(lambda: self._wait_until_healthy(application, AFTER_S * self._scale))
        application.stop(ANSWER_S)
        for request in application.requests:
            if request.error:
                self._log(
                    request.done_s, f"{request.stage}, {request.wait_s:.1f} s: {request.error}"
                )
        self._log(time.monotonic(), f"the application has stopped; recovered: {recovered}")
        self._requests += application.requests
        disks = zip(self._hosts, before_mb, strict=True)
        return summarize(application.requests, application.other_errors, time.monotonic()) | {
            "longest_request_s": round(max(one.wait_s for one in application.requests), 2),
            "recovered": recovered,
            "lost": self._count_newly_lost() if recovered else None,
            "event_s": round(ended_s - began_s, 1),
            "observed_s": round(time.monotonic() - began_s, 1),
            "written_mb": [round(host.disk.written_mb() - before) for host, before in disks],
            **effect,
        }

    def _wait_until_healthy(self, application: Application, then_s: float) -> None:
        """Wait until all workers commit and all disks have that, and again `then_s` later."""
        for delay_s in (0, then_s):
            time.sleep(delay_s)
            self._wait_for_replication(application)
            for host in self._hosts:
                host.run("sync", "--file-system", "/var/lib")

    def _wait_for_replication(self, application: Application) -> None:
        now_s = time.monotonic()
        wait_for(lambda: application.served_since(now_s), "commits", timeout_s=RECOVERY_S)
        latest = max(one.number for one in application.requests if not one.error)
        query = f"SELECT 1 FROM requests WHERE number >= {latest} LIMIT 1"
        for host in self._hosts:
            self._wait_for_row(query, host.address, RECOVERY_S)

    def _wait_for_row(self, query: str, server: str, timeout_s: float) -> None:
        wait_for(
            lambda: self._database.query(query, server=server),
            f"a row for `{query}` from {server or 'the primary'}",
            timeout_s=timeout_s,
            interval_s=0.5,
            ignoring=FAILURES,
        )

    def _count_newly_lost(self) -> int:
        stored = self._database.query("SELECT number FROM requests")
        known, self._lost = self._lost, find_lost(self._requests, stored)
        return len(self._lost - known)

    def _log(self, at_s: float, text: str) -> None:
        at = datetime.now(UTC) + timedelta(seconds=at_s - time.monotonic())
        with (self._logs / "application.log").open("a") as log:
            print(at.isoformat(timespec="milliseconds"), text, file=log)


def _succeeds(wait: Callable[[], None]) -> bool:
    """Whether it returns within RECOVERY_S. It runs in a thread, because a query can hang."""
    returned = threading.Event()

    def call() -> None:
        wait()
        returned.set()

    threading.Thread(target=call, daemon=True).start()
    return returned.wait(RECOVERY_S)


def main(name: str, logs: str, scale: str, *events: str) -> None:
    system = SYSTEMS[name]
    os.umask(0o022)
    run("mount", "-t", "tmpfs", "none", str(MEMORY))
    create_switch()
    with ExitStack() as stack:
        hosts = [Host(1 + number, MEMORY, Path(logs), stack) for number in range(system.hosts)]
        trial = Trial(hosts, system.install(hosts, MEMORY), float(scale), Path(logs))
        for event in events:
            result = trial.run_event(event)
            print(json.dumps({event: result}), flush=True)
            if not result["recovered"]:
                break


if __name__ == "__main__":
    main(*sys.argv[1:])
