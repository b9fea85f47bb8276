"""Reads the HTTP port of real nodes, and evaluates the shipped alerts on their metrics."""

import asyncio
import json
import re
import subprocess
from pathlib import Path

import aiohttp

from tests.support.requirements import find_program
from tools.polling import eventually

ALERTS = Path(__file__).parents[3] / "deploy/prometheus/alerts.yml"


async def get(node, path):
    async with aiohttp.ClientSession() as client, client.get(f"http://{node.http}{path}") as reply:
        return reply.status, await reply.text()


async def until_page_has(node, path, text):
    async def reached():
        return text in (await get(node, path))[1]

    # The node may still be starting.
    await eventually(reached, interval_s=0.1, ignoring=(aiohttp.ClientError,))


async def firing_alerts(cluster):
    """The alerts that fire if the nodes' metrics stay as they are for 20 minutes."""
    series = []
    for node in cluster.running:
        for name, labels, value in re.findall(
            r"^(coord_\w+)(?:\{(.*)\})? (\S+)$", (await get(node, "/metrics"))[1], re.M
        ):
            selector = f'{name}{{job="coord",instance="{node.name}",{labels}}}'
            # promtool's notation for a repeated value, such as 1x20, takes neither NaN nor Inf.
            series.append({"series": selector, "values": " ".join([value] * 21)})
    query = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "20m"}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    file = cluster.folder / "alerts_test.yml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}))
    # The test expects no alert, so promtool lists those that fire.
    command = [find_program("promtool"), "test", "rules", file]
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    names = set(re.findall(r'alertname="(\w+)"', done.stdout + done.stderr))
    assert names or done.returncode == 0, done.stdout + done.stderr
    # These describe the machine that runs the test.
    return names - {
        "CoordSlowDisk",
        "CoordDiskNearlyFull",
        "CoordNodeStalls",
        "CoordLeaseNearlyLost",
    }
