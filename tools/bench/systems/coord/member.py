"""One member in its own process, so that it can be killed. Prints each role change as JSON,
and at SIGUSR1 the end of its lease.

Arguments: GROUP NAME
"""

import asyncio
import json
import signal
import sys
import time

import coord
from tools.bench.systems.coord.options import WHOLE_TERM


def print_event(event: str, grant: coord.Grant) -> None:
    at_ns = time.monotonic_ns()  # before printing, which takes time
    print(json.dumps({"event": event, "term": grant.term, "at_ns": at_ns}), flush=True)


def print_lease_end(member: coord.Member) -> None:
    print(json.dumps({"lease_end_s": time.monotonic() + member.lease_left_ms() / 1000}), flush=True)


async def main(group: str, name: str) -> None:
    async with coord.Member(
        group,
        name,
        on_promote=lambda grant: print_event("promoted", grant),
        on_demote=lambda grant: print_event("demoted", grant),
        **WHOLE_TERM,
    ) as member:
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, print_lease_end, member)
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
