"""The smallest quota of CPU time with which the nodes lose no role, and what `status` says.

The nodes have one core, and 300 independent members (--members) the others. Each group has a
primary and two standbys. Each trial limits the nodes to a fixed quota for 30 s (--seconds). A quota
holds if no role is lost in two trials (--rounds). --only names the quotas in place of the search.
With --release, that release is measured first. A new cluster of the checkout then gets its lowest
quota at the shortest lease that `status` named under it.
"""

import asyncio
import os
import re
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import islice
from math import inf, log, sqrt
from subprocess import PIPE, STDOUT
from typing import Any, NamedTuple

from coord.config.durations import parse_duration_ms
from coord.errors import ConfigError
from tools.bench.cpu_quota import cpu_s, limited, node_pids, on_cores
from tools.bench.primaries import NotSettled, SdkMembers
from tools.bench.releases import unpack_releases
from tools.bench.report import Row, format_comparison, format_number, format_rows, print_progress
from tools.bench.systems.registry import SecureCoord, configure_defaults
from tools.harness.processes import COORDCTL

GROUP_SIZE = 3
STEADY_S = 6
"""For how long the steady load is measured."""
STATUS_CALLS = 2
"""They divide the shortage into equal parts."""
ADVICE = re.compile(r"a\s+lease\s+of\s+(\S+)\s+would\s+hold")
QUOTAS = tuple(round(10 ** (step / 20), 1) for step in range(41))
"""From 1 to 100 % of a core, each 12 % above the last."""
FIRST_SHARE = 0.7
"""The search begins with the quota that is nearest to this share of the steady load."""
TRIALS_MAX = 9
"""For one release, with two rounds."""
COLUMNS = {
    "primaries_lost": "groups that lost their primary",
    "primaries_at_end": "groups with one at the end",
    "recover_s": "seconds until all have one",
    "members_percent": "members' load, %",
    "status_answers": f"answers to {STATUS_CALLS} calls of `status`",
    "status_max_s": "slower call, s",
    "advised_lease_s": "shortest lease that it named, s",
}
Trials = dict[float, list[dict[str, Any]]]
"""The results of `run_shortage`, by quota in % of a core."""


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
    only: str = "",
    release: str = "",
) -> dict[str, object]:
    if only and not all(re.fullmatch(r"[1-9]\d*(\.\d+)?", one) for one in only.split(",")):
        raise ConfigError("--only takes quotas in % of a core, such as 20,12.5")
    if len(os.sched_getaffinity(0)) < 2:
        raise ConfigError("the nodes need a core of their own: use a machine with at least two")
    rounds = rounds or (1 if quick else 2)
    given = sorted(map(float, only.split(",")), reverse=True) if only else []
    series: list[dict[str, Any]] = []
    summaries = {}

    def add_series(trials: Trials, lease_ms: int) -> None:
        for quota, runs in sorted(trials.items(), reverse=True):
            setting = {"release": one.name, "percent": round(100 * quota / steady)}
            series.append(setting | {"lease_ms": lease_ms, "runs": runs})

    with unpack_releases(release) as releases:
        for one in releases:
            with one.selected():
                steady, trials = await run_trials(members, lease_ms, seconds, rounds, given)
            add_series(trials, lease_ms)
            summaries[one.name] = {
                "steady_percent": steady,
                "smallest_quota_percent": find_smallest_holding(trials, rounds),
            }
    lowest = min(trials)
    if advised := [run["advised_lease_s"] for run in trials[lowest] if run["advised_lease_s"]]:
        lease_ms = round(1000 * min(advised))
        async with start(members, lease_ms) as (cluster, sdk):
            run = await run_shortage(cluster, sdk, lowest / 100, 2 * seconds)
            add_series({lowest: [run]}, lease_ms)
    return {"members": members, "steady_percent": steady, "releases": summaries, "series": series}


async def run_trials(
    members: int, lease_ms: int, seconds: float, rounds: int, given: Sequence[float]
) -> tuple[float, Trials]:
    """Return the steady load in % of a core, and the trials of the given quotas or of a search."""
    trials: Trials = {}
    async with start(members, lease_ms) as (cluster, sdk):
        before_s = cpu_s(node_pids(cluster))
        await asyncio.sleep(STEADY_S)
        steady = round(100 * (cpu_s(node_pids(cluster)) - before_s) / STEADY_S, 1)
        search = iter(lambda: choose_quota(trials, steady, rounds), None)
        quotas = [quota for quota in given for _ in range(rounds)]
        for quota in quotas or islice(search, TRIALS_MAX + rounds - 2):
            run = await run_shortage(cluster, sdk, quota / 100, seconds)
            trials.setdefault(quota, []).append(run)
    return steady, trials


def find_largest_failing(trials: Trials) -> float:
    """Return 0 if no role was lost."""
    failing = (quota for quota, runs in trials.items() if any(run["roles_lost"] for run in runs))
    return max(failing, default=0)


def find_smallest_holding(trials: Trials, rounds: int) -> float | None:
    """The smallest quota that has had this many trials, and is above all that lost a role."""
    failing = find_largest_failing(trials)
    return min(
        (one for one in trials if one > failing and len(trials[one]) >= rounds), default=None
    )


def choose_quota(trials: Trials, steady: float, rounds: int) -> float | None:
    """The next step of a bisection, or None at its end. Only the result is tried repeatedly."""
    low, high = find_largest_failing(trials), find_smallest_holding(trials, 1)
    if untried := [quota for quota in QUOTAS if low < quota < (high or inf)]:
        aim = sqrt((low or (high or 0) / 2) * (high or 2 * low)) or FIRST_SHARE * steady
        return min(untried, key=lambda quota: abs(log(quota / aim)))
    return high if high and len(trials[high]) < rounds else None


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


def format_quotas(measurements: Mapping[str, Any]) -> str:
    rows = (
        Row("smallest quota that lost no role, % of a core", "smallest_quota_percent"),
        Row("use without a quota, % of a core", "steady_percent"),
    )
    releases = {
        name: {key: value or "none found" for key, value in one.items()}
        for name, one in measurements["releases"].items()
    }
    return format_comparison("coord", releases, rows)


def format_trials(measurements: Mapping[str, Any]) -> str:
    """Format one row for each release, quota and lease, with a figure for each trial."""

    def cell(one: Mapping[str, Any], key: str) -> str:
        missing = "failed" if key == "recover_s" else "none"
        values = (run[key] for run in one["runs"])
        return ", ".join(missing if value is None else format_number(value) for value in values)

    lines = [[f"{measurements['members']} members", "quota, % of a core", *COLUMNS.values()]]
    for one in measurements["series"]:
        setting = filter(None, (one.get("release"), f"lease {one['lease_ms'] / 1000:g} s"))
        quota = format_number(one["runs"][0]["quota_percent"])
        lines.append([", ".join(setting), quota, *(cell(one, key) for key in COLUMNS)])
    return format_rows(lines)


def format_table(measurements: Mapping[str, Any]) -> str:
    return f"{format_quotas(measurements)}\n\n{format_trials(measurements)}"
