"""Three services in two regions, and customers of each who never stop asking. One region is closed
with `coordctl drain`, as before a maintenance or when something smells wrong there, and opened
again. How long did anybody wait?

    python close_region.py [--json]
"""

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import coord
from coord.daemon.local import LocalCluster, spawn
from coord.errors import CoordError

SERVICES = ("search", "profiles", "playback")
EAST, WEST = "east", "west"
SETTINGS = "".join(f'[[group]]\nname = "{service}"\nlease = "3s"\n' for service in SERVICES)
TIMEOUT_S = 60.0
"""For what takes a second or two on an idle machine."""
ASK_S = 1.0
PAUSE_S = 0.005


class Customer:
    """Asks one service all the time, wherever its primary is."""

    def __init__(self, service: str, client: coord.Client) -> None:
        self.region = ""
        """Where the last answer came from."""
        self.answers = 0
        self.longest_s = 0.0
        """Without an answer."""
        self._service, self._client = service, client
        self.asking = asyncio.create_task(self._ask_on())

    async def served_from(self, region: str) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while self.region != region:  # noqa: ASYNC110 -- another task does it
                await asyncio.sleep(PAUSE_S)

    async def _ask_on(self) -> None:
        answered_s = time.monotonic()
        while True:
            with suppress(CoordError, OSError, TimeoutError):
                async with asyncio.timeout(ASK_S):
                    if region := await self._ask():
                        now_s = time.monotonic()
                        if self.answers:
                            self.longest_s = max(self.longest_s, now_s - answered_s)
                        self.region, answered_s = region, now_s
                        self.answers += 1
            await asyncio.sleep(PAUSE_S)

    async def _ask(self) -> str:
        primary = await self._client.primary(self._service)
        if primary is None:
            return ""
        reader, writer = await asyncio.open_connection(*primary.address.split(":"))
        try:
            return (await reader.read()).decode()
        finally:
            writer.close()


async def coordctl(cluster: LocalCluster, *words: str) -> str:
    """As an operator would type it."""
    program = (str(Path(sys.executable).with_name("coordctl")), *words)
    process = await asyncio.create_subprocess_exec(
        *program, "--endpoints", ",".join(cluster.endpoints), stdout=subprocess.PIPE
    )
    told, _ = await process.communicate()
    if process.returncode:
        raise SystemExit(f"{' '.join(program)} ended with {process.returncode}")
    return told.decode()


async def run() -> dict[str, object]:
    with tempfile.TemporaryDirectory(prefix="coord-regions-") as name:
        folder = Path(name)
        async with LocalCluster(folder, settings=SETTINGS) as cluster:
            ports = iter(cluster.spare_ports)
            # East comes first, and so has the primaries.
            for region in (EAST, WEST):
                for service in SERVICES:
                    program = (sys.executable, str(Path(__file__).with_name("service.py")))
                    await spawn(
                        *(*program, service, region, str(next(ports))),
                        log=folder / f"{service}-{region}.log",
                        endpoints=cluster.endpoints,
                    )
                async with coord.Client(cluster.endpoints) as client:
                    await there(client, region)
            async with coord.Client(cluster.endpoints) as client:
                customers = [Customer(service, client) for service in SERVICES]
                for customer in customers:
                    await customer.served_from(EAST)
                told = await coordctl(cluster, "drain", "--region", EAST, "--reason", "maintenance")
                for customer in customers:
                    await customer.served_from(WEST)
                await coordctl(cluster, "undrain", "--region", EAST)
                for customer in customers:
                    customer.asking.cancel()
    return {
        "told": told,
        "services": {
            service: {"answers": one.answers, "longest_ms": round(one.longest_s * 1000)}
            for service, one in zip(SERVICES, customers, strict=True)
        },
    }


async def there(client: coord.Client, region: str) -> None:
    """Waits until every service has a member in the region."""
    left = set(SERVICES)
    async with asyncio.timeout(TIMEOUT_S):
        while left:
            for service in sorted(left):
                if any(one.member == region for one in await client.members(service)):
                    left.remove(service)
            await asyncio.sleep(PAUSE_S)


def main() -> None:
    options = argparse.ArgumentParser(description="Two regions, one of which is closed.")
    options.add_argument("--json", action="store_true", help="one JSON object")
    chosen = options.parse_args()
    found = asyncio.run(run())
    if chosen.json:
        print(json.dumps(found))
        return
    print(found["told"])
    assert isinstance(found["services"], dict)
    for service, one in found["services"].items():
        print(f"{service:<10} {one['answers']:>6} answers, never longer apart than ", end="")
        print(f"{one['longest_ms']} ms")


if __name__ == "__main__":
    main()
