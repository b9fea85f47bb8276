"""The part of `cost` that measures whole hosts with databases, and its table."""

import asyncio
import json
import os
import shutil
import sys
import tempfile
from collections.abc import Mapping
from typing import Any

from coord.errors import Unavailable
from tools.bench.availability import at_rest
from tools.bench.availability.at_rest import INSTALLATIONS
from tools.bench.report import Row, Samples, format_rows
from tools.chaos.namespaces import REAPER, UNSHARE

NEEDS = "root, and `apt-get install nbdkit libnbd-bin fuse3`"
ROWS = {
    "node_percent": "the node, or etcd",
    "agent_percent": "the agents, or Patroni",
    "router_percent": "the routers",
    "proxy_percent": "HAProxy",
    "without_server_percent": "these together",
    "server_percent": "the database servers",
    "percent": "the whole host",
    "without_server_mb": "memory without the servers, MB",
}


def can_boot_hosts() -> bool:
    return os.geteuid() == 0 and all(map(shutil.which, ("nbdkit", "nbdfuse")))


async def measure_hosts(case: str, samples: Samples, intervals: int, each_s: float) -> None:
    logs = tempfile.mkdtemp(prefix="coord-cost-")
    command = (sys.executable, "-m", at_rest.__name__, case, logs, str(intervals), str(each_s))
    process = await asyncio.create_subprocess_exec(
        *UNSHARE, *REAPER, *command, stdout=asyncio.subprocess.PIPE
    )
    assert process.stdout
    async for line in process.stdout:
        samples.add(json.loads(line))
    if await process.wait():
        raise Unavailable(f"{case} could not be measured: the logs are in {logs}")
    shutil.rmtree(logs)


def format_hosts(results: Mapping[str, Any]) -> str:
    """`results` has each case's results by release."""
    columns: list[tuple[str, str, Mapping[str, Any]]] = []
    for case, installation in INSTALLATIONS.items():
        releases = results.get(case, {})
        for release, one in releases.items():
            suffix = f" ({release})" if len(releases) > 1 else ""
            columns.append((f"coord, {installation.title}{suffix}", "coord", one))
            if installation.peer:
                columns.append(("Patroni, tuned", "peer", one))
    if not columns:
        return "Whole hosts: not measured."
    lines = [["% of a core, for each host", *(title for title, _, _ in columns)]]
    for key, title in ROWS.items():
        cells = (Row(title, f"{side}_{key}").format_cell(one, None) for _, side, one in columns)
        lines.append([title, *cells])
    ratio = Row("the whole host's ratio to Patroni's", "ratio")
    ratios = (ratio.format_cell(one, None) if side == "coord" else "" for _, side, one in columns)
    return format_rows([*lines[:-1], [ratio.title, *ratios], lines[-1]])
