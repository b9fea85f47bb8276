"""The tables of lost hosts and long pauses: one for each database, so each is measured alone."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from tools.bench.availability.events import EVENTS
from tools.bench.cases.availability import (
    GROUPS,
    HEADING,
    Results,
    format_cell,
    format_lost,
    format_wait,
)
from tools.bench.report import format_rows


class Column(NamedTuple):
    """Its title, and the systems that it shows."""

    title: str
    in_hosts: str
    in_pauses: str
    with_own_router: str = ""


POSTGRES = (
    Column("coord, lease 3 s", "coord_postgres", "coord_postgres", "coord_router"),
    Column("coord, lease 10 s", "coord_10s", "coord_10s", "coord_10s_router"),
    Column("Patroni", "patroni_tuned", "patroni"),
    Column("One server", "single_postgres", "single_postgres"),
)
"""Patroni has the timers that are better in each event."""
MARIADB = (
    Column("coord, lease 3 s", "coord_mariadb", "coord_mariadb"),
    Column("One server", "single_mariadb", "single_mariadb"),
)
OWN_ROUTER = "own_router"
"""Stands for `lost_host` with a router on the application's host."""
TITLES = {
    **{name: event.title for name, event in EVENTS.items()},
    OWN_ROUTER: "That event with a router on the application's host",
}
WAITS = {
    "lost_host": "The longest request in that event",
    OWN_ROUTER: "The longest request with that router",
}
ROWS = ("reboot", "lost_host", OWN_ROUTER, "power_cut", *GROUPS["pauses"])


def format_table(
    columns: Sequence[Column], hosts: Mapping[str, Results], pauses: Mapping[str, Results]
) -> str:
    """The results are by system. A column or row without any is left out."""
    found = {one: shown for one in columns if (shown := _collect(one, hosts, pauses))}
    if not found:
        return "Availability: not measured."
    lines = [[HEADING, *(column.title for column in found)]]
    for row in ROWS:
        if any(results := [one.get(row) for one in found.values()]):
            cells = (
                format_cell(result) if row != OWN_ROUTER or column.with_own_router else ""
                for column, result in zip(found, results, strict=True)
            )
            lines.append([TITLES[row], *cells])
            if row in WAITS:
                lines.append([WAITS[row], *map(format_wait, results)])
    lines.append(["Acknowledged commits lost", *map(format_lost, found.values())])
    return format_rows(lines)


def _collect(
    column: Column, hosts: Mapping[str, Results], pauses: Mapping[str, Results]
) -> Results:
    results = {**hosts.get(column.in_hosts, {}), **pauses.get(column.in_pauses, {})}
    if routed := hosts.get(column.with_own_router, {}).get("lost_host"):
        results[OWN_ROUTER] = routed
    return results
