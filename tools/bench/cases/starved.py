"""Roles lost while the nodes are short of CPU, and what `coordctl status` says meanwhile.

The nodes have one core, and 300 independent members (--members) the others. Each group has a
primary and two standbys. For 30 s (--seconds), the nodes get only 70 % of the CPU time that they
steadily use, and then 45 % (--only), three times each (--rounds). A new cluster then gets the
lowest of these quotas at the shortest lease that `status` named under it.
"""

import asyncio
import os
import re
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from subprocess import PIPE, STDOUT
from typing import Any, NamedTuple

from coord.config.durations import parse_duration_ms
from coord.errors import ConfigError
from tools.bench.cpu_quota import cpu_s, limited, on_cores
from tools.bench.primaries import NotSettled, SdkMembers
from tools.bench.report import format_number, format_rows, print_progress
from tools.bench.systems.registry import SecureCoord, configure_defaults
from tools.harness.processes import COORDCTL

GROUP_SIZE = 3
STEADY_S = 6
"""For how long the steady load is measured."""
STATUS_CALLS = 2
"""They divide the shortage into equal parts."""
ADVICE = re.compile(r"a\s+lease\s+of\s+(\S+)\s+would\s+hold")
ROWS = {
    "quota_percent": "the nodes' quota, in % of a core",
    "members_percent": "the members' load, in % of a core",
    "primaries_lost": "groups whose primary lost its role",
    "primaries_at_end": "groups with a primary at the end of the shortage",
    "recover_s": "seconds from then until all have one",
    "status_answers": f"answers to {STATUS_CALLS} calls of `status`",
    "status_max_s": "seconds that the slower call took",
    "advised_lease_s": "shortest lease that it named, in seconds",
}


class Status(NamedTuple):
    answered: bool
    took_s: float
    advised_lease_s: float | None


async def measure(
    quick: bool,
    members: int = 300,
    lease_ms: int = 3000,
    seconds: float = 30,
    rounds: int = 0,
    only: str = "70,45",
) -> dict[str, object]:
    if not re.fullmatch(r"[1-9]\d*(,[1-9]\d*)*", only):
        raise ConfigError("--only takes percentages of the steady load, such as 70,45")
    if len(os.sched_getaffinity(0)) < 2:
        raise ConfigError("the nodes need a core of their own: use a machine with at least two")
    rounds = rounds or (1 if quick else 3)
    series: list[dict[str, Any]] = []
    async with start(members, lease_ms) as (cluster, sdk):
        before_s = cpu_s(node_pids(cluster))
        await asyncio.sleep(STEADY_S)
        steady = (cpu_s(node_pids(cluster)) - before_s) / STEADY_S
        for percent in sorted(map(int, only.split(",")), reverse=True):
            quota = steady * percent / 100
            runs = [await run_shortage(cluster, sdk, quota, seconds) for _ in range(rounds)]
            series.append({"percent": percent, "lease_ms": lease_ms, "runs": runs})
    if advised := [run["advised_lease_s"] for run in runs if run["advised_lease_s"]]:
        lease_ms = round(1000 * min(advised))
        async with start(members, lease_ms) as (cluster, sdk):
            run = await run_shortage(cluster, sdk, quota, 2 * seconds)
            series.append({"percent": percent, "lease_ms": lease_ms, "runs": [run]})
    return {"members": members, "steady_percent": round(100 * steady, 1), "series": series}


@asynccontextmanager
async def start(members: int, lease_ms: int) -> AsyncIterator[tuple[SecureCoord, SdkMembers]]:
    *others, last = sorted(os.sched_getaffinity(0))
    async with AsyncExitStack() as stack:
        with on_cores({last}):
            system = configure_defaults(lease_ms, groups=(), tls=True)
            cluster = await stack.enter_async_context(system.start_nodes())
        assert isinstance(cluster, SecureCoord)
        with on_cores(set(others)):
            sdk = SdkMembers(cluster, lease_ms, stack, group_size=GROUP_SIZE, independent=True)
            await sdk.start(members)
            await sdk.reconnect()
            await asyncio.sleep(3)  # For the last members' handshakes.
            yield cluster, sdk


def node_pids(cluster: SecureCoord) -> list[int]:
    return [node.process.pid for node in cluster.running if node.process]


async def run_shortage(
    cluster: SecureCoord, members: SdkMembers, quota: float, seconds: float
) -> dict[str, Any]:
    """`quota` is a share of one core. `recover_s` is None if the cluster does not recover."""
    await members.reconnect()
    loads = {"nodes_percent": node_pids(cluster), "members_percent": members.pids}
    before_s = {key: cpu_s(pids) for key, pids in loads.items()}
    since_s, lost, gap_s = time.monotonic(), members.lost, seconds / (STATUS_CALLS + 1)
    with limited(node_pids(cluster), quota):
        calls = await asyncio.gather(
            *(ask_status(cluster, after_s=gap_s * (1 + call)) for call in range(STATUS_CALLS))
        )
        await asyncio.sleep(since_s + seconds - time.monotonic())
        seconds = time.monotonic() - since_s
        run: dict[str, Any] = {
            "seconds": round(seconds, 1),
            "quota_percent": round(100 * quota, 1),
            **{key: round(100 * (cpu_s(loads[key]) - before_s[key]) / seconds, 1) for key in loads},
            "primaries_at_end": members.primaries,
            "recover_s": None,
        }
    with suppress(NotSettled):
        run["recover_s"] = round(await members.time_recovery(), 1)
    run |= {
        "primaries_lost": members.groups - members.kept_since(since_s),
        "roles_lost": members.lost - lost,
        "status_answers": sum(call.answered for call in calls),
        "status_max_s": max(call.took_s for call in calls),
        "advised_lease_s": min(filter(None, (one.advised_lease_s for one in calls)), default=None),
        "status": [call._asdict() for call in calls],
    }
    print_progress(str(run))
    return run


async def ask_status(cluster: SecureCoord, after_s: float = 0) -> Status:
    """Runs the command at its defaults."""
    await asyncio.sleep(after_s)
    config = {"COORD_CONFIG": str(cluster.folder / "cluster.toml")}
    variables, started_s = os.environ | config | cluster.variables("viewer"), time.monotonic()
    process = await asyncio.create_subprocess_exec(
        *COORDCTL, "status", env=variables, stdout=PIPE, stderr=STDOUT
    )
    output = (await process.communicate())[0].decode()
    print_progress(output.partition("\nGROUP ")[0])
    # An operator has to follow every warning.
    lease_s = max((parse_duration_ms(one) / 1000 for one in ADVICE.findall(output)), default=None)
    return Status(process.returncode == 0, round(time.monotonic() - started_s, 1), lease_s)


def format_table(measurements: Mapping[str, Any]) -> str:
    """Format one column for each quota and lease, with a figure for each round."""

    def cell(one: Mapping[str, Any], key: str) -> str:
        missing = "failed" if key == "recover_s" else "none"
        values = (run[key] for run in one["runs"])
        return ", ".join(missing if value is None else format_number(value) for value in values)

    series = measurements["series"]
    titles = (f"{one['percent']} %, lease {one['lease_ms'] / 1000:g} s" for one in series)
    rows = ([title, *(cell(one, key) for one in series)] for key, title in ROWS.items())
    return format_rows([[f"{measurements['members']} members", *titles], *rows])
