"""Resets the connections of callers whose host is lost, so that their sessions release their locks.

Keepalive probes end a quiet connection, but TCP repeats an unacknowledged answer for 15 minutes.
HAProxy's own `tcp-ut` would also cut a live caller that pauses while it reads a result.
"""

import asyncio
import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from coord.router.child import Child
from coord.router.reset import reset_connections
from coord.system.timeouts import scaled

CYCLE_S: Final = 5.0
SILENT_MS: Final = 35_000


async def watch_callers(proxy: Child, port: int) -> None:
    """Resets lost callers, given the program `ss` and access to the proxy's descriptors."""
    command = ("ss", "-HOinot", "state", "established", "sport", f":{port}")
    while True:
        await asyncio.sleep(scaled(CYCLE_S))
        with suppress(OSError, ValueError):
            result = await asyncio.to_thread(subprocess.run, command, capture_output=True)
            if (lost := [*lost_addresses(result.stdout.decode())]) and proxy.running:
                reset_connections(proxy.pid, *lost)


def lost_addresses(listing: str) -> Iterator[str]:
    """The peers that have ignored several packets. One that only does not read answers each."""
    for line in listing.splitlines():
        timer = re.search(r"timer:\((on|persist),[^,]*,(\d+)", line)
        if timer and int(timer[2]) > 2:
            ages = dict(re.findall(r"\blast(snd|rcv|ack):(\d+)", line))  # `ss` omits an age of 0.
            sent_ms, *received_ms = (int(ages.get(key, 0)) for key in ("snd", "rcv", "ack"))
            # An answer that accepts no data does not reset the count of retransmissions.
            if min(received_ms) > max(SILENT_MS, sent_ms if timer[1] == "on" else 0):
                yield line.split()[3]
