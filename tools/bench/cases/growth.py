"""What becomes dearer as a cluster grows: one node, its real log and disk, with ten and a hundred
times the sessions, groups and failovers in its history. No clients and no other nodes: a hundred
thousand of them fit on no machine that measures them, too."""

import asyncio
import json
import tempfile
import time
from collections.abc import Mapping
from math import log10
from pathlib import Path

from coord.daemon.local import spawn
from coord.errors import Unavailable
from tools.bench.programs import build_command

SIZES = (1_000, 10_000, 100_000)
DECADE = 12
"""Characters in the plot for ten times as much."""


async def measure(quick: bool) -> dict[str, dict[str, float]]:
    """By the number of sessions."""
    found = {}
    # Unlike /tmp, /var/tmp is on a disk everywhere.
    with tempfile.TemporaryDirectory(prefix="coord-bench-", dir="/var/tmp") as folder:
        for sessions in SIZES[:-1] if quick else SIZES:
            place = Path(folder) / str(sessions)
            grown = await run(place, sessions)
            found[str(sessions)] = grown | await run(place, sessions)
    return found


async def run(place: Path, sessions: int) -> dict[str, float]:
    log = place.with_suffix(".log")
    began_ns = time.monotonic_ns()
    arguments = (str(place), str(sessions), str(began_ns))
    process = await spawn(*build_command("coord", "growth_node"), *arguments, log=log, pipe=True)
    try:
        told, _ = await process.communicate()
    except asyncio.CancelledError:
        process.kill()
        await process.wait()
        raise
    if process.returncode:
        raise Unavailable(log.read_text()[-1000:])
    figures: dict[str, float] = json.loads(told)
    return {name: round(figure, 3 if figure < 10 else 1) for name, figure in figures.items()}


def table(found: Mapping[str, Mapping[str, float]]) -> str:
    """The figures, and how they grow: a bar is as long as the figure is times the first one."""
    names = list(next(iter(found.values())))
    width = max(map(len, names)) + 2
    lines = [f"{'sessions':<{width}}" + "".join(f"{size:>12}" for size in found)]
    for name in names:
        figures = [one[name] for one in found.values()]
        lines.append(f"{name:<{width}}" + "".join(f"{figure:>12}" for figure in figures))
    lines += ["", f"{'how often the first':<{width + 10}}1{'10':>{DECADE}}{'100':>{DECADE}}"]
    for name in names:
        for size, one in list(found.items())[1:]:
            times = one[name] / next(iter(found.values()))[name]
            bar = "#" * max(1, round(1 + DECADE * log10(max(times, 1))))
            lines.append(f"{name:<{width}}{size:>9} {bar} {times:.3g}")
    return "\n".join(lines)
