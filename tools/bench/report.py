"""What was measured of several systems, as tables in Markdown: the best of a row is bold."""

import sys
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, NamedTuple

POSTGRES, SCALE = "postgres", "scale"
TITLES = {
    "coord, agent": "coord, an agent on each host",
    "patroni": "Patroni",
    "zookeeper": "ZooKeeper",
    "sentinel": "Redis Sentinel",
}


def tell(progress: str) -> None:
    """For whoever waits, and for what is known if it ends early."""
    print(progress, file=sys.stderr, flush=True)


class Samples:
    """What was measured of one system, several times."""

    def __init__(self, system: str) -> None:
        self._system = system
        self._values: dict[str, list[float]] = {}

    def add(self, figures: Mapping[str, float]) -> None:
        for name, value in figures.items():
            self._values.setdefault(name, []).append(value)
            tell(f"{self._system}: {name} {short(value)}")

    def figures(self) -> dict[str, Any]:
        """Medians, each with its least and greatest value (..._spread) and their number (..._n)."""
        found: dict[str, Any] = {}
        for name, values in self._values.items():
            found[name] = round(median(values), 4)
            found[f"{name}_spread"] = [round(min(values), 4), round(max(values), 4)]
            found[f"{name}_n"] = len(values)
        return found


class Row(NamedTuple):
    """`name`: of a figure. Its spread is beside it, as ..._spread."""

    title: str
    name: str
    unit: str = ""
    most_wins: bool = False

    def cells(self, systems: Sequence[Mapping[str, object]]) -> list[str]:
        values = [value for one in systems if isinstance(value := one.get(self.name), int | float)]
        best = (max if self.most_wins else min)(values, default=None) if self.unit else None
        return [self.cell(one, best) for one in systems]

    def cell(self, one: Mapping[str, object], best: float | None) -> str:
        value, spread = one.get(self.name, ""), one.get(f"{self.name}_spread")
        if not isinstance(value, int | float):
            return str(value)
        told = f"{short(value)} {self.unit}".strip()
        if best is not None and value == best:
            told = f"**{told}**"
        if isinstance(spread, list) and short(spread[0]) != short(spread[1]):
            told += f" ({short(spread[0])}-{short(spread[1])})"
        return told


ROWS = (
    Row("a primary may be silent for", "lease"),
    Row("... and other settings", "settings"),
    Row("... the next smaller setting", "too_short"),
    Row("a primary that is cut off", "cut_off"),
    Row("primary killed: nobody is primary for", "failover_ms", "ms"),
    Row("... and the coordinators' leader with it", "failover_leader_ms", "ms"),
    Row("that leader alone killed: primaries replaced", "lost_of"),
    Row("no way back to a primary, set up anew", "stuck"),
    Row("CPU of all nodes for a heartbeat, 1,000 members", "cpu_ms_per_heartbeat", "ms"),
    Row("... members that lost their session", "lost"),
    Row("memory of all nodes for a member", "kib_per_member", "KiB"),
    Row("three idle nodes", "idle_mb", "MB"),
    Row("three nodes started, until they agree", "start_s", "s"),
    Row("a small change, one after the other: p50", "write_p50_ms", "ms"),
    Row("... p99", "write_p99_ms", "ms"),
    Row("small changes a second, 64 at a time", "writes_per_s", "/s", most_wins=True),
    Row("a change, until 1,000 watchers were told", "told_ms", "ms"),
)
DATABASES = (
    Row("settings", "settings"),
    Row("the primary's host is lost: nobody can pay for", "host_s", "s"),
    Row("... and the coordinators' leader with it", "host_leader_s", "s"),
    Row("its server alone is killed", "server_s", "s"),
    Row("that leader alone killed: primaries replaced", "lost_of"),
    Row("acknowledged payments lost (asynchronous replication)", "lost_transactions"),
)
CROWDS = (
    Row("members that a node held", "held_per_node"),
    Row("lost", "lost"),
    Row("CPU of all nodes for a heartbeat", "cpu_ms_per_heartbeat", "ms"),
    Row("memory for a member", "kib_per_member", "KiB"),
    Row("ack p50", "ack_p50_ms", "ms"),
    Row("ack p99", "ack_p99_ms", "ms"),
)


def table(figures: Mapping[str, Any]) -> str:
    """The systems beside each other; their crowds; and PostgreSQL, if it was measured."""
    systems = {name: one for name, one in figures.items() if isinstance(one, dict)}
    postgres, scale = systems.pop(POSTGRES, None), systems.pop(SCALE)
    told = [f"On {figures['machine']}:", markdown("", systems, ROWS), scale_table(scale)]
    return "\n\n".join([*told, postgres_table(postgres)] if postgres else told)


def postgres_table(figures: Mapping[str, Any]) -> str:
    return markdown("PostgreSQL", {who: figures[who] for who in ("coord", "patroni")}, DATABASES)


def scale_table(crowds: Mapping[str, Mapping[str, Mapping[str, object]]]) -> str:
    """A line for each crowd and system."""
    lines = [["members", "", *(row.title for row in CROWDS)]]
    for crowd, systems in crowds.items():
        columns = [row.cells(list(systems.values())) for row in CROWDS]
        for place, (name, *cells) in enumerate(zip(systems, *columns, strict=True)):
            lines.append(["" if place else crowd, TITLES.get(name, name), *cells])
    return ruled(lines)


def markdown(title: str, systems: Mapping[str, Mapping[str, object]], rows: Sequence[Row]) -> str:
    lines = [[title, *(TITLES.get(name, name) for name in systems)]]
    cells = {row.title: row.cells(list(systems.values())) for row in rows}
    lines += [[title, *told] for title, told in cells.items() if any(told)]
    return ruled(lines)


def ruled(lines: Sequence[Sequence[str]]) -> str:
    head, *rest = lines
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (head, ["---"] * len(head), *rest))


def short(value: float) -> str:
    """Three digits are as much as such measurements are worth."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
