"""A real Prometheus with deploy/prometheus and the Grafana queries, on a cluster with TLS."""

import json
import re
import shutil
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import aiohttp
import pytest

import coord
from coord.daemon.local import LOOPBACK, spawn
from tests.support.requirements import find_program
from tests.support.web.grafana import DEPLOY, GRAFANA, find_queries
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

GROUPS = """
[[group]]
name = "payments"
lease = "30s"
objective = "60s"
failsafe = "1h"
[[group]]
name = "unused"
"""
MACHINE_ALERTS = {
    "CoordDiskNearlyFull",
    "CoordLeaseNearlyLost",
    "CoordNodeStalls",
    "CoordSlowDisk",
    "CoordSlowHeartbeats",
}
"""These can be right about a busy test machine."""

pytestmark = [pytest.mark.slow, pytest.mark.needs("prometheus")]


@asynccontextmanager
async def prometheus(cluster):
    """Yields a function that calls Prometheus' HTTP API."""
    folder = shutil.copytree(DEPLOY / "prometheus", cluster.folder / "prometheus")
    shutil.copy(cluster.ca, folder / "coord-ca.crt")
    (folder / "coord-token").write_text(cluster.tokens["viewer"] + "\n")
    file = folder / "prometheus.yml"
    config = file.read_text().replace("# authorization:", "authorization:")
    config = config.replace("interval: 5s", "interval: 500ms")
    for number, node in enumerate(cluster.nodes.values(), 1):
        config = config.replace(f"10.0.0.{number}:7201", node.http)
    file.write_text(config)
    address = f"{LOOPBACK}:{cluster.spare_ports[0]}"
    process = await spawn(
        find_program("prometheus"),
        f"--config.file={file}",
        f"--storage.tsdb.path={folder / 'data'}",
        f"--web.listen-address={address}",
        log=folder / "log",
    )

    async def call(path, **parameters):
        async with aiohttp.request(
            "GET", f"http://{address}/api/v1/{path}", params=parameters
        ) as r:
            r.raise_for_status()
            return (await r.json())["data"]

    try:
        yield call
    finally:
        process.kill()
        await process.wait()


async def query(call, text):
    for variable, value in (("$__rate_interval", "1m"), ("$job", "coord"), ("$group", ".*")):
        text = text.replace(variable, value)
    return [sample["value"][1] for sample in (await call("query", query=text))["result"]]


async def until(call, text, expected):
    async def reached():
        return await query(call, text) == expected

    await eventually(reached, interval_s=0.1, ignoring=(aiohttp.ClientError,))


async def rules_are_healthy(call):
    [group] = (await call("rules"))["groups"]
    return {rule["health"] for rule in group["rules"]} == {"ok"}


async def links_to(call, name, node):
    links = [one["annotations"]["runbook_url"] for one in (await call("alerts"))["alerts"]]
    return f"https://{node.http}/remedies/{name}" in links


async def test_targets_alerts_and_panels_with_and_without_a_majority(tmp_path):
    cluster = SecureCluster(tmp_path, GROUPS, require_client_cert=True, pages="token")
    certs = cluster.certs
    tls = coord.Tls(ca=cluster.ca, cert=certs / "member.crt", key=certs / "member.key")
    panels = {
        panel["title"]: list(find_queries(panel))
        for panel in json.loads(GRAFANA.read_text())["panels"]
    }
    async with prometheus(cluster) as call, cluster:
        async with AsyncExitStack() as members:
            for name in ("a", "b"):
                member = coord.Member("payments", name, endpoints=cluster.endpoints, tls=tls)
                await members.enter_async_context(member)
            await until(call, "up", ["1"] * 3)
            await until(call, 'coord_standbys{group="payments"}', ["1"] * 3)
            await until(call, "count(count_over_time(coord_quorum[1m]) > 2)", ["3"])
            await eventually(lambda: rules_are_healthy(call))
            await until(call, f'ALERTS{{alertname!~"{"|".join(MACHINE_ALERTS)}"}}', [])
            assert await rules_are_healthy(call)

            # A scrape that times out removes the node's series until the next one.
            await until(call, *panels["Groups without primary"], ["0"])
            await until(call, *panels["Live members"], ["2"])
            for queries in panels.values():
                for text in queries:
                    needs_a_failover = re.search(r"coord_\w*failover", text)
                    needs_a_database = re.search("coord_member_lost|coord_replication", text)
                    if not (await query(call, text) or needs_a_failover or needs_a_database):
                        await eventually(partial(query, call, text))

        await cluster.kill("n1")
        await cluster.kill("n2")
        await until(call, 'ALERTS{alertname="CoordNoMajority"}', ["1"])
        await eventually(lambda: links_to(call, "CoordNoMajority", cluster.nodes["n3"]))
        await until(call, *panels["Nodes in contact with a majority"], ["0"])
        assert await query(call, *panels["Groups without primary"]) == []
        assert await query(call, *panels["Live members"]) == []
