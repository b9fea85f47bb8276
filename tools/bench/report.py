"""Collect benchmark results and format them as Markdown tables, with the best value in bold."""

import sys
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, NamedTuple

POSTGRES, SCALE = "postgres", "scale"
TITLES = {
    "coord, agent": "coord, an agent on each host",
    "coord_same_lease": "coord, Patroni's lease",
    "coord_every_standby": "coord without a quorum",
    "etcd_lease_per_use": "etcd, a lease for each use",
    "etcd_kept_lease": "etcd, a kept lease",
    "patroni": "Patroni",
    "patroni_tuned": "Patroni, tuned",
    "zookeeper": "ZooKeeper",
    "sentinel": "Redis Sentinel",
}


def print_progress(progress: str) -> None:
    """Print to stderr, so that partial results remain if the run ends early."""
    print(progress, file=sys.stderr, flush=True)


class Samples:
    """Repeated measurements of one system."""

    def __init__(self, system: str) -> None:
        self._system = system
        self._values: dict[str, list[float]] = {}

    def add(self, measurements: Mapping[str, float]) -> None:
        for name, value in measurements.items():
            self._values.setdefault(name, []).append(value)
            print_progress(f"{self._system}: {name} {format_number(value)}")

    def summarize(self) -> dict[str, Any]:
        """Return the medians, each with NAME_spread (its range), NAME_n and NAME_samples."""
        found: dict[str, Any] = {}
        for name, values in self._values.items():
            found[name] = round(median(values), 4)
            found[f"{name}_spread"] = [round(min(values), 4), round(max(values), 4)]
            found[f"{name}_n"] = len(values)
            found[f"{name}_samples"] = [round(value, 4) for value in values]
        return found


class Row(NamedTuple):
    """A table row that shows the result `name` and its range, `name`_spread."""

    title: str
    name: str
    unit: str = ""
    higher_is_better: bool = False

    def format_cells(self, systems: Sequence[Mapping[str, object]]) -> list[str]:
        values = [value for one in systems if isinstance(value := one.get(self.name), int | float)]
        best = (max if self.higher_is_better else min)(values, default=None) if self.unit else None
        return [self.format_cell(one, best) for one in systems]

    def format_cell(self, one: Mapping[str, object], best: float | None) -> str:
        value, spread = one.get(self.name, ""), one.get(f"{self.name}_spread")
        if not isinstance(value, int | float):
            return str(value)
        text = f"{format_number(value)} {self.unit}".strip()
        if best is not None and value == best:
            text = f"**{text}**"
        if isinstance(spread, list) and format_number(spread[0]) != format_number(spread[1]):
            text += f" ({format_number(spread[0])}-{format_number(spread[1])})"
        return text


ROWS = (
    Row("lease", "lease"),
    Row("other settings", "settings"),
    Row("next shorter lease (unstable)", "too_short"),
    Row("partitioned primary", "cut_off"),
    Row("failover time, primary killed", "failover_ms", "ms"),
    Row("failover time, primary and cluster leader killed", "failover_leader_ms", "ms"),
    Row("failovers when only the cluster leader is killed", "lost_of"),
    Row("clusters that did not recover and were rebuilt", "stuck"),
    Row("CPU per heartbeat, all nodes, 1,000 members", "cpu_ms_per_heartbeat", "ms"),
    Row("sessions lost, 1,000 members", "lost"),
    Row("memory per member, all nodes", "kib_per_member", "KiB"),
    Row("memory of three idle nodes", "idle_mb", "MB"),
    Row("cluster startup time", "start_s", "s"),
    Row("write latency, p50", "write_p50_ms", "ms"),
    Row("write latency, p99", "write_p99_ms", "ms"),
    Row("write throughput, 64 concurrent writers", "writes_per_s", "/s", higher_is_better=True),
    Row("time to notify 1,000 watchers", "told_ms", "ms"),
)
POSTGRES_ROWS = (
    Row("settings", "settings"),
    Row("write downtime, primary's host killed", "host_s", "s"),
    Row("write downtime, primary's host and cluster leader killed", "host_leader_s", "s"),
    Row("write downtime, only the server killed", "server_s", "s"),
    Row("failovers when only the cluster leader is killed", "lost_of"),
    Row("acknowledged commits lost (asynchronous replication)", "lost_transactions"),
    Row("trials that failed, after which the group was rebuilt", "stuck"),
)
SCALE_ROWS = (
    Row("sessions per node", "held_per_node"),
    Row("sessions lost", "lost"),
    Row("reconnects", "reconnects"),
    Row("CPU per heartbeat, all nodes", "cpu_ms_per_heartbeat", "ms"),
    Row("memory per member", "kib_per_member", "KiB"),
    Row("ack p50", "ack_p50_ms", "ms"),
    Row("ack p99", "ack_p99_ms", "ms"),
)


def format_table(measurements: Mapping[str, Any]) -> str:
    """Format the comparison of systems, the scale results and, if measured, PostgreSQL."""
    systems = {name: one for name, one in measurements.items() if isinstance(one, dict)}
    postgres, scale = systems.pop(POSTGRES, None), systems.pop(SCALE)
    text = [
        f"On {measurements['machine']}:",
        format_comparison("", systems, ROWS),
        format_scale_table(scale),
    ]
    return "\n\n".join([*text, format_postgres_table(postgres)] if postgres else text)


def format_postgres_table(measurements: Mapping[str, Any]) -> str:
    return format_comparison(
        "PostgreSQL",
        {name: one for name, one in measurements.items() if isinstance(one, dict)},
        POSTGRES_ROWS,
    )


def format_scale_table(scenarios: Mapping[str, Mapping[str, Mapping[str, object]]]) -> str:
    """Format one row for each scenario and system."""
    lines = [["members", "", *(row.title for row in SCALE_ROWS)]]
    for scenario, systems in scenarios.items():
        columns = [row.format_cells(list(systems.values())) for row in SCALE_ROWS]
        for index, (name, *cells) in enumerate(zip(systems, *columns, strict=True)):
            lines.append(["" if index else scenario, TITLES.get(name, name), *cells])
    return format_rows(lines)


def format_comparison(
    title: str, systems: Mapping[str, Mapping[str, object]], rows: Sequence[Row]
) -> str:
    lines = [[title, *(TITLES.get(name, name) for name in systems)]]
    cells = {row.title: row.format_cells(list(systems.values())) for row in rows}
    lines += [[title, *text] for title, text in cells.items() if any(text)]
    return format_rows(lines)


def format_rows(lines: Sequence[Sequence[str]]) -> str:
    head, *rest = lines
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (head, ["---"] * len(head), *rest))


def format_number(value: float) -> str:
    """Round to three digits, which is all the precision that these measurements have."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
