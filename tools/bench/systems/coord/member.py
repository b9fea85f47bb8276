"""One member in a process of its own, so that it can be killed. Prints each change of its role.

python actor.py GROUP NAME
"""

import asyncio
import json
import sys
import time

import coord


def tell(event: str, tenure: coord.Grant) -> None:
    at_ns = time.monotonic_ns()  # first: printing takes time
    print(json.dumps({"event": event, "term": tenure.term, "at_ns": at_ns}), flush=True)


async def main(group: str, name: str) -> None:
    async with coord.Member(
        group,
        name,
        on_promote=lambda tenure: tell("promoted", tenure),
        on_demote=lambda tenure: tell("demoted", tenure),
    ):
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
