"""Tells idle TCP connections from busy ones by the kernel's times, without reading their data."""

import asyncio
import re
import subprocess
from collections.abc import Collection
from typing import Final, NamedTuple

ANSWERED_MS: Final = 1_000
"""A connection on which the server sent last is idle after this much silence."""
UNANSWERED_MS: Final = 10_000
"""Any connection is idle after this much. Less than the time to the first keepalive probe."""


class _Connection(NamedTuple):
    exchange: str
    """Its address and byte counts, which change with each request and answer."""
    answered: bool
    silent_ms: int

    @property
    def idle(self) -> bool:
        return self.silent_ms >= (ANSWERED_MS if self.answered else UNANSWERED_MS)


async def count_idle(pid: int, address: str) -> int:
    """Counts a process's idle connections to IP:port. Without the program `ss`, none is idle."""
    return sum(one.idle for one in await _connections([pid], address))


async def unanswered(pids: Collection[int], address: str, among: set[str] | None) -> set[str]:
    """Identifies the requests that await an answer: recent ones, or those of an earlier call."""
    found = await _connections(pids, address)
    if among is not None:
        return among & {one.exchange for one in found}
    return {one.exchange for one in found if not (one.answered or one.idle)}


async def _connections(pids: Collection[int], address: str) -> list[_Connection]:
    command = ("ss", "-HOinpt", "state", "established", "dst", address)
    try:  # asyncio's own subprocesses block the loop until the program has been read from disk.
        result = await asyncio.to_thread(subprocess.run, command, capture_output=True)
    except OSError:
        return []
    lines = result.stdout.decode(errors="replace").splitlines()
    return [_parse(line) for line in lines if any(f",pid={pid}," in line for pid in pids)]


def _parse(line: str) -> _Connection:
    ages = dict(re.findall(r"\blast(snd|rcv|ack):(\d+)", line))  # `ss` omits an age of 0.
    sent_ms, received_ms, acknowledged_ms = (int(ages.get(key, 0)) for key in ("snd", "rcv", "ack"))
    # A request can follow an answer within one tick of the kernel's clock. The server's delayed
    # acknowledgement then shows which came last.
    answered = received_ms <= min(sent_ms, acknowledged_ms)
    exchange = " ".join((line.split()[2], *re.findall(r"\bbytes_(?:sent|received):\d+", line)))
    return _Connection(exchange, answered, min(sent_ms, received_ms))
