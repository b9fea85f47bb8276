"""What an application sees of lost hosts, busy disks and cores, and network pauses (80 minutes).

It compares whole installations of coord, of Patroni, and of a single server. --only selects
systems and events. It needs root, and about 12 GB of memory for the disks.
"""

import asyncio
import json
import os
import shutil
import sys
import tempfile
from collections.abc import Mapping, Sequence
from typing import Any

from coord.errors import ConfigError, Unavailable
from tools.bench.availability import trial
from tools.bench.availability.events import EVENTS, HOST_EVENTS, LOAD_EVENTS
from tools.bench.availability.systems import SYSTEMS
from tools.bench.report import format_rows, print_progress
from tools.bench.systems.patroni import cluster as patroni
from tools.chaos.namespaces import REAPER, UNSHARE

QUICK_SCALE = 0.1
PAUSES = ("stall_30s", "network_5s")
"""The long pauses, which the README shows together with the events of hosts."""
GROUPS: Mapping[str, Sequence[str]] = {
    "hosts": [*HOST_EVENTS],
    "pauses": PAUSES,
    "load": [name for name in LOAD_EVENTS if name not in PAUSES],
}
HEADING = "Failed requests; longest time without a commit"
Results = Mapping[str, Mapping[str, Any]]
"""Those of one system, by event."""


async def measure(quick: bool, only: str = "") -> dict[str, object]:
    systems, events = select(only)
    if os.geteuid() or not all(map(shutil.which, ("nbdkit", "nbdfuse"))):
        raise Unavailable("the disks need root, and `apt-get install nbdkit libnbd-bin fuse3`")
    if any(name.startswith("patroni") for name in systems):
        patroni.install()
    found = {name: await run_trial(name, events, QUICK_SCALE if quick else 1) for name in systems}
    failed = [name for name, results in found.items() if len(results) < len(events)]
    return {**found, "failed_parts": failed}


def select(only: str) -> tuple[list[str], list[str]]:
    """Return the named systems and the named events. Naming none of a kind selects all."""
    names = {name for word in only.split(",") if word for name in GROUPS.get(word, [word])}
    if unknown := names - {*SYSTEMS, *EVENTS}:
        raise ConfigError(f"unknown: {min(unknown)}; choose from {', '.join([*SYSTEMS, *EVENTS])}")
    systems, events = ([one for one in kind if one in names] for kind in (SYSTEMS, EVENTS))
    return systems or [*SYSTEMS], events or [*EVENTS]


async def run_trial(system: str, events: Sequence[str], scale: float) -> dict[str, Any]:
    """Return the result of each event that could be measured."""
    logs = tempfile.mkdtemp(prefix=f"coord-availability-{system}-")
    print_progress(f"{system}: the logs are in {logs}, and stay if anything fails")
    command = (sys.executable, "-m", trial.__name__, system, logs, str(scale), *events)
    process = await asyncio.create_subprocess_exec(
        *UNSHARE, *REAPER, *command, stdout=asyncio.subprocess.PIPE
    )
    assert process.stdout
    results: dict[str, Any] = {}
    async for line in process.stdout:
        print_progress(f"{system}: {line.decode().strip()}")
        results |= json.loads(line)
    if not await process.wait() and all(
        one["failed"] == one["lost"] == 0 for one in results.values()
    ):
        shutil.rmtree(logs)
    return results


def format_table(measurements: Mapping[str, Any]) -> str:
    systems = {
        one.title: measurements[name] for name, one in SYSTEMS.items() if name in measurements
    }
    if not any(systems.values()):
        return "Availability: not measured."
    lines = [[HEADING, *systems]]
    for name, event in EVENTS.items():
        if any(results := [one.get(name) for one in systems.values()]):
            lines.append([event.title, *map(format_cell, results)])
            if name == "lost_host":
                lines.append(["The longest request in that event", *map(format_wait, results)])
    return format_rows([*lines, ["Acknowledged commits lost", *map(format_lost, systems.values())]])


def format_cell(result: Mapping[str, Any] | None) -> str:
    if not result:
        return "not measured"
    note = "" if result["recovered"] else "; did not recover"
    return f"{result['failed']:,}; {result['no_commit_s']:.1f} s{note}"


def format_wait(result: Mapping[str, Any] | None) -> str:
    return f"{result['longest_request_s']:.1f} s" if result else ""


def format_lost(results: Results) -> str:
    counts = [one["lost"] for one in results.values()]
    return str(sum(counts)) if counts and None not in counts else "unknown"
