"""What a PostgreSQL caller sees when the primary's region is evacuated or lost.

Three regions are 80 ms apart, and each has a node. The caller and its router are in the third. With
`other`, each region has a member. With `any`, the first has the primary and a standby that confirms
commits, and the second has two standbys. A lost region is cut off, and its processes go on running.
"""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager
from itertools import pairwise, permutations
from pathlib import Path
from statistics import median
from typing import Any

from coord.daemon.local import LOOPBACK, LocalCluster, spawn
from coord.errors import Unavailable
from tools.bench.report import Row, format_comparison, print_progress
from tools.chaos.databases.postgres_testbed import PostgresTestbed
from tools.chaos.namespaces import REAPER, build_namespace_prefix
from tools.chaos.network import LinkConditions, run
from tools.harness.group import MEMORY, until
from tools.harness.servers import GROUP, Tables
from tools.harness.workload import PaymentClient

DISTANCE = LinkConditions(loss=0, delay_s=0.04)
TIMING = """[timing]
lease_default = "10s"
election_min = "1s"
election_max = "2s"
assume_round_trip = "150ms"
"""
"""As the manual has it for three regions."""
LAYOUTS = {"other": ("east", "west", "north"), "any": ("east", "east", "west", "west")}
NODES = {"n1": "east", "n2": "west", "n3": "north"}
COORDCTL = str(Path(sys.executable).with_name("coordctl"))
ROWS = (
    Row("usual request, ms", "request_ms"),
    Row("failed requests", "failed_requests"),
    Row("longest wait, s", "longest_wait_s"),
    Row("lost commits", "lost_commits"),
    Row("forced promotions", "forced"),
)


class Regions(PostgresTestbed):
    def __init__(self, setting: str) -> None:
        self.setting = setting
        self.regions = {f"db-{n}": region for n, region in enumerate(LAYOUTS[setting], 1)}
        self.members = tuple(self.regions)
        super().__init__(lease="10s", synchronous="strict", fsync=False)

    def make_cluster(self, settings: str, nodes: int) -> LocalCluster:
        return super().make_cluster(settings + TIMING, nodes)

    def tables(self, name: str) -> Tables:
        tables = super().tables(name)
        tables["member"]["region"] = self.regions[name]
        tables["postgres"] |= {"synchronous_quorum": 1, "synchronous_regions": self.setting}
        return tables

    async def start(self, name: str) -> None:
        await super().start(name)
        await self.primary()  # So the first member is.

    def impair(self, stack: ExitStack, conditions: LinkConditions, region: str = "") -> None:
        """Affects the links between all regions, or those of one."""
        places = {self._hosts[name]: at for name, at in (self.regions | NODES).items()}
        for (one, here), (other, there) in permutations(
            (places | {self._here: "north"}).items(), 2
        ):
            if here != there and region in ("", here, there):
                stack.enter_context(self._network.impair([one], [other], conditions))

    async def coordctl(self, *arguments: str) -> asyncio.subprocess.Process:
        log, endpoints = self.folder / "coordctl.log", self.cluster.endpoints[::-1]
        return await spawn(COORDCTL, *arguments, log=log, endpoints=endpoints)

    async def command(self, *arguments: str) -> None:
        if await (await self.coordctl(*arguments)).wait():
            raise Unavailable((self.folder / "coordctl.log").read_text()[-2000:])

    @asynccontextmanager
    async def router(self) -> AsyncIterator[str]:
        listen = f"{LOOPBACK}:{self.free_port}"
        process = await self.coordctl("router", GROUP, "--listen", listen, "--protocol", "postgres")
        try:
            yield self.dsn("db-1", host=LOOPBACK, port=self.free_port, connect_timeout=0)
        finally:
            process.terminate()
            await process.wait()

    async def is_waiting(self) -> bool:
        return "may have newer commits" in str(await self.cluster.status("n3"))


async def run_trial(setting: str, event: str) -> dict[str, object]:
    async with Regions(setting) as group, group.router() as dsn:
        with ExitStack() as links:
            group.impair(links, DISTANCE)
            client = PaymentClient(dsn)
            client.start()
            began_s = await client.paid_after(await client.paid_after(0) + 5)
            usual_s = median(one.done_s - one.started_s for one in client.payments)

            async def has_moved() -> bool:
                return client.payments[-1].timeline > client.payments[0].timeline

            async def is_decided() -> bool:
                return await has_moved() or await group.is_waiting()

            forced = False
            if event == "evacuation":
                await group.command("drain", "--region", "east")
            else:
                group.impair(links, LinkConditions(), "east")
                await until(is_decided, interval_s=0.5)
                if forced := setting == "any" and not await has_moved():
                    await group.command("failover", GROUP, "--to", "db-3", "--yes")
            await until(has_moved)
            await client.paid_after(time.monotonic() + 3)
            await client.stop()
            waits = (later.done_s - one.done_s for one, later in pairwise(client.payments))
            return {
                "request_ms": round(1000 * usual_s),
                "failed_requests": sum(at_s > began_s for at_s in client.failures),
                "longest_wait_s": round(max(waits), 1),
                "lost_commits": len(await client.lost()),
                "forced": int(forced),
            }


async def measure(quick: bool) -> dict[str, object]:
    found: dict[str, object] = {}
    for setting in list(LAYOUTS)[: 1 if quick else None]:
        for event in ("evacuation", "loss"):
            argv = (*build_namespace_prefix(), *REAPER, sys.executable, "-m", __name__)
            trial = await asyncio.create_subprocess_exec(
                *argv, setting, event, stdout=asyncio.subprocess.PIPE
            )
            output, _ = await trial.communicate()
            if trial.returncode:
                raise Unavailable(f"the {event} with `{setting}` failed")
            print_progress(f"{event}, {setting}: {output.decode().strip()}")
            found[f"{event}_{setting}"] = json.loads(output)
    return found


def format_table(measurements: Mapping[str, Any]) -> str:
    columns = {"{} with `{}`".format(*key.split("_")): one for key, one in measurements.items()}
    return format_comparison("", columns, ROWS)


if __name__ == "__main__":
    run("mount", "-t", "tmpfs", "none", MEMORY)  # The data disappear with the namespace.
    print(json.dumps(asyncio.run(run_trial(*sys.argv[1:]))))
