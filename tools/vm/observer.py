"""Learns from the programs' own reports which of them ran, and whether two ran at once.

All reports arrive at one socket, so their order does not depend on any guest's clock.
"""

import asyncio
import time
from dataclasses import dataclass


@dataclass(eq=False)
class Run:
    """One process of the service. Times are those of its first and last report, on the host."""

    member: str
    term: int
    pid: int
    first_s: float
    last_s: float

    def __str__(self) -> str:
        return f"{self.member} (term {self.term}, pid {self.pid})"


@dataclass
class Overlap:
    """A process that reported after a later one had."""

    old: Run
    new: Run
    first_s: float

    def __str__(self) -> str:
        return f"{self.old} ran for {self.old.last_s - self.first_s:.1f} s beside {self.new}"


@dataclass
class ClockReading:
    host_s: float
    guest_s: dict[str, float]


class Observer(asyncio.DatagramProtocol):
    def __init__(self) -> None:
        self.runs: list[Run] = []
        self.overlaps: dict[Run, Overlap] = {}
        """By the older process."""
        self.clocks: list[ClockReading] = []

    def datagram_received(self, data: bytes, addr: object) -> None:
        now_s = time.monotonic()
        match data.decode().split():
            case ["program", member, term, pid]:
                self._record(Run(member, int(term), int(pid), now_s, now_s))
            case ["clocks", *readings]:
                pairs = (reading.split("=") for reading in readings)
                self.clocks.append(ClockReading(now_s, {name: float(at) for name, at in pairs}))

    def _record(self, report: Run) -> None:
        identity = (report.member, report.term, report.pid)
        run = next((run for run in self.runs if (run.member, run.term, run.pid) == identity), None)
        if run is None:
            self.runs.append(report)
            return
        run.last_s = report.last_s
        if run is not self.runs[-1]:
            self.overlaps.setdefault(run, Overlap(run, self.runs[-1], report.last_s))
