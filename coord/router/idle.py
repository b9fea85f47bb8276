"""Finds idle TCP connections from the kernel's times, because the protocol in them is unknown."""

import asyncio
import re
from typing import Final

ANSWERED_MS: Final = 1_000
"""A connection on which the server sent last is idle after this much silence."""
UNANSWERED_MS: Final = 10_000
"""Any connection is idle after this much. Less than the time to the first keepalive probe."""


async def count_idle(pid: int, address: str) -> int:
    """Counts a process's idle connections to IP:port. Without the program `ss`, none is idle."""
    try:
        process = await asyncio.create_subprocess_exec(
            *("ss", "-HOinpt", "state", "established", "dst", address),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
        )
    except OSError:
        return 0
    lines = (await process.communicate())[0].decode(errors="replace").splitlines()
    return sum(_is_idle(line) for line in lines if f",pid={pid}," in line)


def _is_idle(line: str) -> bool:
    ages = dict(re.findall(r"\blast(snd|rcv|ack):(\d+)", line))  # `ss` omits an age of 0.
    sent_ms, received_ms, acknowledged_ms = (int(ages.get(key, 0)) for key in ("snd", "rcv", "ack"))
    # A request can follow an answer within one tick of the kernel's clock. The server's delayed
    # acknowledgement then shows which came last.
    answered = received_ms <= min(sent_ms, acknowledged_ms)
    return min(sent_ms, received_ms) >= (ANSWERED_MS if answered else UNANSWERED_MS)
