"""The tables of docs/reference/performance.md and the README, by the name of their block."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from tools.bench import operations
from tools.bench.cases import (
    availability,
    callers,
    cost,
    locks,
    pools,
    quorum,
    recovery,
    regions,
    starved,
)
from tools.bench.host_cost import format_hosts
from tools.bench.publish import failures
from tools.bench.publish.parts import Records, select_parts
from tools.bench.report import TITLES, Row, format_number, format_rows
from tools.bench.systems.etcd.install import OLDEST

MISSING = "not measured"
Result = Mapping[str, Any]


def get(records: Records, part: str, *keys: str) -> Any:
    """Return a value from a part's results, or {} if it is missing."""
    found = records.get(part, {}).get("results", {})
    for key in keys:
        found = found.get(key, {})
    return found


def combine(records: Records, benchmark: str) -> dict[str, Any]:
    """Return the results of a benchmark that runs in several parts."""
    return {key: one for part in select_parts(benchmark) for key, one in get(records, part).items()}


def list_machines(records: Records) -> list[list[str]]:
    """Return a row for each machine. All but the most used name the parts that ran there."""
    parts: dict[str, list[str]] = {}
    for name, record in records.items():
        parts.setdefault(record["machine"], []).append(f"`{name}`")
    by_use = sorted(parts.items(), key=lambda one: -len(one[1]))
    return [
        [f"machine for {', '.join(names)}" if index else "machine", machine]
        for index, (machine, names) in enumerate(by_use)
    ]


def show(value: object, unit: str = "", scale: float = 1) -> str:
    if not isinstance(value, int | float):
        return MISSING
    return f"{format_number(value * scale)} {unit}".strip()


def show_seconds(result: Result, name: str) -> str:
    """Format the median, the range and the number of samples."""
    if name not in result:
        return MISSING
    scale = 0.001 if name.endswith("_ms") else 1
    low, high = (format_number(one * scale) for one in result[f"{name}_spread"])
    return f"{show(result[name], 's', scale)} ({low}-{high}, n={result[f'{name}_n']})"


def format_setup(records: Records) -> str:
    versions = dict.fromkeys(pair for one in records.values() for pair in one["versions"].items())
    outdated = any(
        name == "etcd" and (not number[0].isdigit() or tuple(map(int, number.split("."))) < OLDEST)
        for name, number in versions
    )
    others = [(name, number) for name, number in versions if name != "coord"]
    lines = [
        ["", "setup"],
        *list_machines(records),
        ["versions", ", ".join(f"{name} {number}" for name, number in others)],
        ["one `fdatasync`, p50", show(get(records, "commit", "fdatasync_p50_ms"), "ms")],
    ]
    return format_rows([*lines, ["**warning**", "this etcd is outdated"]] if outdated else lines)


def format_failovers(records: Records) -> str:
    events = ("primary killed", "primary and leader killed")
    lines = [["system", "lease", "other settings", *events, "failed trials"]]
    for name, one in get(records, "failovers", "same_lease").items():
        times = (show_seconds(one, key) for key in ("failover_ms", "failover_leader_ms"))
        title = TITLES.get(name, name)
        lines.append([title, one["lease"], one["settings"], *times, str(one["stuck"])])
    return format_rows(lines)


def show_times(result: Result, median: str = "median_ms", worst: str = "worst_ms") -> str:
    if not result:
        return MISSING
    return f"{show(result[median], 'ms')} (worst {format_number(result[worst])}, n={result['n']})"


def format_handovers(records: Records) -> str:
    slots = get(records, "slots")
    reassigned = "worst {told_worst_ms:.0f} ms (n={n}); log entries: {entries}"
    return format_rows(
        [
            ["event", "time"],
            [
                "The primary is killed and a witness reports it, lease 10 s",
                show_times(get(records, "witness")),
            ],
            [
                "A switchover: the gap without a primary",
                show_times(get(records, "switchover"), "median_gap_ms", "worst_gap_ms"),
            ],
            [
                "One of 100 members with 10,000 slots fails: from the decision until all new "
                "owners know",
                reassigned.format(**slots) if slots else MISSING,
            ],
        ]
    )


def format_by_system(
    records: Records, heading: str, parts: Mapping[str, str], rows: Sequence[Row]
) -> str:
    """Format a line for each part and system. The best value of a part is bold."""
    lines = [[heading, "system", *(row.title for row in rows)]]
    for part, title in parts.items():
        systems = {name: one for name, one in get(records, part).items() if isinstance(one, dict)}
        columns = [row.format_cells(list(systems.values())) for row in rows]
        for index, (name, *cells) in enumerate(zip(systems, *columns, strict=True)):
            cells = [cell or MISSING for cell in cells]
            lines.append(["" if index else title, TITLES.get(name, name), *cells])
    return format_rows(lines)


def format_heartbeats(records: Records) -> str:
    parts = {
        part: f"{one['members']:,}, {one['members'] // one['streams']} per connection, "
        f"lease {one['lease_ms'] / 1000:g} s, {'TLS' if one['tls'] else 'no TLS'}"
        for part in ("members-tls", "members", "members-20000")
        if (one := get(records, part))
    }
    rows = (
        Row("CPU per heartbeat", "cpu_ms_per_heartbeat", "ms"),
        Row("memory per member", "kib_per_member", "KiB"),
        Row("ack p50", "ack_p50_ms", "ms"),
        Row("ack p99", "ack_p99_ms", "ms"),
        Row("members lost", "lost"),
        Row("reconnects", "reconnects"),
    )
    return format_by_system(records, "members", parts, rows)


def format_writes(records: Records) -> str:
    rows = (
        Row("write p50", "write_p50_ms", "ms"),
        Row("write p99", "write_p99_ms", "ms"),
        Row("throughput", "writes_per_s", "/s", higher_is_better=True),
        Row("all watchers notified", "told_ms", "ms"),
        Row("cold start", "start_s", "s"),
        Row("rounds", "write_p50_ms_n"),
    )
    return format_by_system(records, "", {"writes-tls": "TLS", "writes": "no TLS"}, rows)


def format_overload(records: Records) -> str:
    rows = (
        ("rounds", "rounds", ""),
        ("duration of the reads", "seconds", "s"),
        ("roles lost in all rounds", "roles_lost", ""),
        ("Raft elections in all rounds", "raft_terms_passed", ""),
        ("time until all members had renewed on a new connection", "reconnect_ms", "ms"),
        ("largest growth of a node's memory", "rss_growth_mb", "MB"),
        ("reads sent", "reads_offered_per_s", "/s"),
        ("reads answered", "reads_answered_per_s", "/s"),
        ("reads refused with `RESOURCE_EXHAUSTED`", "reads_refused_per_s", "/s"),
    )
    lines = ([title, show(get(records, "overload", key), unit)] for title, key, unit in rows)
    return format_rows([["result", "value"], *lines])


def format_recovery(records: Records) -> str:
    sizes = [one for part in ("recovery-350", "recovery") if (one := get(records, part))]
    columns = {str(one["members"]): one for one in sizes}
    return recovery.format_columns("primaries", columns) if columns else f"Recovery: {MISSING}."


def keep_newest(releases: Result) -> dict[str, Any]:
    """A part that ran with `--release` has an earlier release first, which is not published."""
    return dict(list(releases.items())[-1:])


def as_result(releases: Result) -> dict[str, Any]:
    """The newest release as a table's only column. The line below the table names the release."""
    return {"result": list(releases.values())[-1]} if releases else {}


def get_costs(records: Records, part: str = "cost") -> dict[str, Result]:
    return {case: keep_newest(releases) for case, releases in get(records, part).items()}


def format_starved(records: Records) -> str:
    results = get(records, "starved")
    if not results:
        return f"Shortage of CPU: {MISSING}."
    newest = keep_newest(results["releases"])
    series = [one | {"release": ""} for one in results["series"] if one["release"] in newest]
    return starved.format_trials(results | {"series": series})


def format_quotas(records: Records) -> str:
    newest = as_result(get(records, "starved", "releases"))
    return starved.format_quotas({"releases": newest}) if newest else f"Quotas: {MISSING}."


def format_idle(records: Records) -> str:
    cpu, memory = get(records, "idle", "cpu_percent"), get(records, "idle", "rss_mb")
    return format_rows([["CPU", "memory"], [show(cpu, "% of a core"), show(memory, "MB")]])


GROWTH_ROWS = (
    Row("CPU per heartbeat", "cpu_ms_per_heartbeat", "ms"),
    Row("time to apply an entry", "apply_us", "µs"),
    Row("time to write a snapshot", "snapshot_ms", "ms"),
    Row("longest stall of the event loop", "stall_ms", "ms"),
    Row("memory", "rss_mb", "MB"),
    Row("memory per session, with its share of group and history", "kb_per_session", "KB"),
    Row("restart", "restart_s", "s"),
)


def format_growth(records: Records) -> str:
    sizes = get(records, "growth")
    lines = (
        [row.title, *(show(one[row.name], row.unit) for one in sizes.values())]
        for row in GROWTH_ROWS
    )
    return format_rows([["sessions", *(f"{int(size):,}" for size in sizes)], *lines])


def format_operations(records: Records) -> str:
    results = get(records, "operations")
    return operations.format_table(results) if results else f"Operations: {MISSING}."


def format_failures(columns: Sequence[failures.Column], records: Records) -> str:
    return failures.format_table(columns, combine(records, "hosts"), combine(records, "pauses"))


def format_headline(records: Records) -> str:
    """The README's copy of a table. Its text needs no change when the table is measured again."""
    versions = " and ".join(find_versions("failures-postgres", records))
    table = format_failures(failures.POSTGRES, records)
    return f"{table}\n\nMeasured with coord {versions}." if versions else table


def name_release(records: Records, part: str) -> str:
    return f"coord {records[part]['versions']['coord']}" if part in records else "coord"


def format_beside_etcd(records: Records) -> str:
    """Two sentences for the README."""
    systems, failovers = ("coord", "etcd"), get(records, "failovers", "same_lease")
    lease = failovers.get("coord", {}).get("lease", MISSING)
    times = [show(failovers.get(one, {}).get("failover_leader_ms"), "s", 0.001) for one in systems]
    writes = [show(get(records, "writes-tls", one, "write_p50_ms"), "ms") for one in systems]
    return (
        f"If the primary and the Raft leader crash together, a failover at a lease of {lease} "
        f"takes {times[0]} with {name_release(records, 'failovers')}, and {times[1]} with etcd. "
        f"A write to the cluster takes {writes[0]}, and {writes[1]} with etcd."
    )


def format_beside_patroni(records: Records) -> str:
    """Two sentences for the README."""
    newest: Result = next(reversed(get(records, "cost-hosts", "host_postgres").values()), {})
    sides = ("coord", "peer")
    cpu = [show(newest.get(f"{side}_percent"), "%") for side in sides]
    memory = [show(newest.get(f"{side}_without_server_mb"), "MB") for side in sides]
    return (
        f"At rest, a host with PostgreSQL and {name_release(records, 'cost-hosts')} takes {cpu[0]} "
        f"of a core, and {memory[0]} beyond the server's memory. With tuned Patroni, etcd and "
        f"HAProxy, it takes {cpu[1]} and {memory[1]}."
    )


TABLES: Mapping[str, Callable[[Records], str]] = {
    "setup": format_setup,
    "same-lease": format_failovers,
    "handovers": format_handovers,
    "availability": lambda records: availability.format_table(combine(records, "availability")),
    "failures-postgres": lambda records: format_failures(failures.POSTGRES, records),
    "failures-mariadb": lambda records: format_failures(failures.MARIADB, records),
    "callers": lambda records: callers.format_events(combine(records, "callers")),
    "router-throughput": lambda records: callers.format_throughput(combine(records, "callers")),
    "sessions": lambda records: callers.format_sessions(combine(records, "callers")),
    "pools": lambda records: pools.format_table(combine(records, "pools")),
    "quorum": lambda records: quorum.format_table(get(records, "quorum")),
    "regions": lambda records: regions.format_table(get(records, "regions")),
    "cost": lambda records: cost.format_costs(get_costs(records)),
    "host-cost": lambda records: format_hosts(get_costs(records, "cost-hosts")),
    "heartbeats": format_heartbeats,
    "writes": format_writes,
    "locks": lambda records: locks.format_table(get(records, "locks")),
    "overload": format_overload,
    "recovery": format_recovery,
    "quotas": format_quotas,
    "starved": format_starved,
    "idle": format_idle,
    "growth": format_growth,
    "operations": format_operations,
    "headline": format_headline,
    "beside-etcd": format_beside_etcd,
    "beside-patroni": format_beside_patroni,
}


def find_parts(table: str, records: Records) -> list[str]:
    """Return the parts whose results the table shows."""
    shown = TABLES[table](records)
    return [
        part
        for part, record in records.items()
        if TABLES[table](records | {part: record | {"results": {}}}) != shown
    ]


def find_versions(table: str, records: Records) -> list[str]:
    """Return the versions of coord that the table's results are from."""
    return sorted({records[part]["versions"]["coord"] for part in find_parts(table, records)})
