"""Drain one of two regions while clients call three services, and measure the longest wait.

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
"""For steps that take a second or two on an idle machine."""
REQUEST_TIMEOUT_S = 1.0
PAUSE_S = 0.005


class Caller:
    """Calls one service continuously, wherever its primary is."""

    def __init__(self, service: str, client: coord.Client) -> None:
        self.region = ""
        """The region that sent the last response."""
        self.answers = 0
        self.longest_s = 0.0
        """The longest time between two responses."""
        self._service, self._client = service, client
        self.task = asyncio.create_task(self._run())

    async def wait_for_region(self, region: str) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while self.region != region:  # noqa: ASYNC110
                await asyncio.sleep(PAUSE_S)

    async def _run(self) -> None:
        answered_s = time.monotonic()
        while True:
            with suppress(CoordError, OSError, TimeoutError):
                async with asyncio.timeout(REQUEST_TIMEOUT_S):
                    if region := await self._request():
                        now_s = time.monotonic()
                        if self.answers:
                            self.longest_s = max(self.longest_s, now_s - answered_s)
                        self.region, answered_s = region, now_s
                        self.answers += 1
            await asyncio.sleep(PAUSE_S)

    async def _request(self) -> str:
        primary = await self._client.primary(self._service)
        if primary is None or primary.state != "serving":
            return ""
        reader, writer = await asyncio.open_connection(*primary.address.split(":"))
        try:
            return (await reader.read()).decode()
        finally:
            writer.close()


async def coordctl(cluster: LocalCluster, *arguments: str) -> str:
    """Run coordctl and return its output."""
    program = (str(Path(sys.executable).with_name("coordctl")), *arguments)
    process = await asyncio.create_subprocess_exec(
        *program, "--endpoints", ",".join(cluster.endpoints), stdout=subprocess.PIPE
    )
    output, _ = await process.communicate()
    if process.returncode:
        raise SystemExit(f"{' '.join(program)} exited with {process.returncode}")
    return output.decode()


async def run() -> dict[str, object]:
    with tempfile.TemporaryDirectory(prefix="coord-regions-") as name:
        folder = Path(name)
        async with LocalCluster(folder, settings=SETTINGS) as cluster:
            ports = iter(cluster.spare_ports)
            # East starts first, so it gets the primaries.
            for region in (EAST, WEST):
                for service in SERVICES:
                    program = (sys.executable, str(Path(__file__).with_name("service.py")))
                    await spawn(
                        *(*program, service, region, str(next(ports))),
                        log=folder / f"{service}-{region}.log",
                        endpoints=cluster.endpoints,
                    )
                async with coord.Client(cluster.endpoints) as client:
                    await wait_for_members(client, region)
            async with coord.Client(cluster.endpoints) as client:
                callers = [Caller(service, client) for service in SERVICES]
                for caller in callers:
                    await caller.wait_for_region(EAST)
                output = await coordctl(
                    cluster, "drain", "--region", EAST, "--reason", "maintenance"
                )
                for caller in callers:
                    await caller.wait_for_region(WEST)
                await coordctl(cluster, "undrain", "--region", EAST)
                for caller in callers:
                    caller.task.cancel()
    return {
        "told": output,  # the output of `coordctl drain`
        "services": {
            service: {"answers": one.answers, "longest_ms": round(one.longest_s * 1000)}
            for service, one in zip(SERVICES, callers, strict=True)
        },
    }


async def wait_for_members(client: coord.Client, region: str) -> None:
    """Wait until every service has a member in the region."""
    missing = set(SERVICES)
    async with asyncio.timeout(TIMEOUT_S):
        while missing:
            for service in sorted(missing):
                if any(one.member == region for one in await client.members(service)):
                    missing.remove(service)
            await asyncio.sleep(PAUSE_S)


def main() -> None:
    parser = argparse.ArgumentParser(description="Drain one of two regions under load.")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    result = asyncio.run(run())
    if args.json:
        print(json.dumps(result))
        return
    print(result["told"])
    assert isinstance(result["services"], dict)
    for service, one in result["services"].items():
        print(f"{service:<10} {one['answers']:>6} responses, longest gap ", end="")
        print(f"{one['longest_ms']} ms")


if __name__ == "__main__":
    main()
