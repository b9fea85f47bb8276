"""The plots of docs/reference/performance.md. Each function returns None if its part has no
results."""

from collections.abc import Callable, Mapping, Sequence
from statistics import median
from typing import NamedTuple

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import NullFormatter, StrMethodFormatter

from tools.bench.publish.parts import Records
from tools.bench.publish.tables import GROWTH_ROWS, get
from tools.bench.report import TITLES

OWN, OTHER = "#0072b2", "#d55e00"
"""Colors for coord and the other systems, which color-blind readers can tell apart."""


class Plot(NamedTuple):
    description: str
    draw: Callable[[Records], Figure | None]


def draw_distributions(axes: Axes, samples_s: Mapping[str, Sequence[float]]) -> None:
    """Draw a line for each system, with a dot for each trial and a bar at the median."""
    for line, (title, values) in enumerate(samples_s.items()):
        if values:
            heights = [line - 0.2 + 0.4 * (n + 0.5) / len(values) for n in range(len(values))]
            color = OWN if title.startswith("coord") else OTHER
            axes.scatter(values, heights, s=16, color=color, alpha=0.7, linewidths=0)
            axes.vlines(median(values), line - 0.35, line + 0.35, color="black")
    axes.set_yticks(range(len(samples_s)), list(samples_s))
    axes.set_ylim(len(samples_s) - 0.5, -0.5)
    longest_s = max((one for values in samples_s.values() for one in values), default=1)
    axes.set_xlim(0, 1.05 * max(longest_s, axes.get_xlim()[1] / 1.05))
    axes.set_xlabel("seconds")
    axes.grid(axis="x", alpha=0.3)


def draw_failovers(records: Records) -> Figure | None:
    if not (systems := get(records, "failovers", "same_lease")):
        return None
    events = {"Primary killed": "failover_ms", "Primary and leader killed": "failover_leader_ms"}
    figure = Figure(figsize=(10, 2.5), layout="constrained")
    panels = figure.subplots(1, len(events), sharex=True, sharey=True, squeeze=False)
    for axes, (event, key) in zip(panels.flat, events.items(), strict=True):
        samples_s = {
            TITLES.get(name, name): [value / 1000 for value in one.get(f"{key}_samples", ())]
            for name, one in systems.items()
        }
        draw_distributions(axes, samples_s)
        axes.set_title(event, fontsize="medium")
    return figure


def draw_growth(records: Records) -> Figure | None:
    if not (results := get(records, "growth")):
        return None
    figure = Figure(figsize=(10, 5), layout="constrained")
    sizes = [int(size) for size in results]
    rows = [row for row in GROWTH_ROWS if row.name != "kb_per_session"]
    for axes, row in zip(figure.subplots(2, 3, squeeze=False).flat, rows, strict=True):
        values = [one[row.name] for one in results.values()]
        axes.loglog(sizes, values, marker="o", color=OWN)
        # The same range in every panel, so that slopes can be compared.
        lowest = max(min(values), 0.001) / 2
        axes.set_ylim(lowest, max(200 * lowest, 2 * max(values)))
        axes.set_title(f"{row.title}, {row.unit}", fontsize="medium")
        axes.set_xlabel("sessions")
        axes.grid(alpha=0.3)
        for axis in (axes.xaxis, axes.yaxis):
            axis.set_major_formatter(StrMethodFormatter("{x:,g}"))
            axis.set_minor_formatter(NullFormatter())
    return figure


PLOTS = {
    "failover-plot": Plot("The time of every failover, by system", draw_failovers),
    "growth-plot": Plot("The cost of a node by its number of sessions", draw_growth),
}
"""By the name of their block."""
