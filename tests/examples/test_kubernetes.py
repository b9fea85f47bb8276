"""examples/kubernetes: validate the manifests, and run the files in their ConfigMaps."""

import json
import re
import sys
import tomllib
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import kubernetes_validate
import pytest
import yaml

from coord.config import load
from coord.daemon.local import LocalCluster, spawn
from coord.net.sockets import ALL_INTERFACES
from coord.node.disk_warnings import FREE_BYTES_WARNING
from tools.polling import eventually

pytestmark = pytest.mark.slow

EXAMPLE = Path(__file__).parents[2] / "examples/kubernetes"
OLDEST = "1.29"
"""The first version in which sidecars need no feature gate."""
LEASE_S = 60.0
"""Also the timeout of every step, so a failover must not wait for the lease."""
FILES = ("coord.yaml", "payments.yaml")


def documents(file: str) -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((EXAMPLE / file).read_text()))


def of_kind(file: str, kind: str) -> dict[str, Any]:
    [found] = [one for one in documents(file) if one["kind"] == kind]
    return found


@pytest.mark.parametrize("file", FILES)
def test_manifests_match_the_kubernetes_schemas(file: str) -> None:
    for version in (OLDEST, kubernetes_validate.latest_version()):
        for document in documents(file):
            kubernetes_validate.validate(document, version, strict=True)


def test_validation_rejects_a_misspelled_key() -> None:
    nodes = of_kind("coord.yaml", "StatefulSet")
    nodes["spec"]["template"]["spec"]["containers"][0]["volumeMount"] = []
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate(nodes, OLDEST, strict=True)


def test_node_names_and_addresses_match_the_pods(tmp_path: Path) -> None:
    nodes, service = (of_kind("coord.yaml", kind) for kind in ("StatefulSet", "Service"))
    file = tmp_path / "cluster.toml"
    file.write_text(of_kind("coord.yaml", "ConfigMap")["data"]["cluster.toml"])
    ports = {port["name"]: port["port"] for port in service["spec"]["ports"]}
    name, namespace = nodes["metadata"]["name"], nodes["metadata"]["namespace"]
    pods = [f"{name}-{number}" for number in range(nodes["spec"]["replicas"])]
    assert nodes["spec"]["serviceName"] == service["metadata"]["name"]
    assert {node.name: (node.peer, node.api, node.http) for node in load(file).nodes} == {
        pod: tuple(
            f"{pod}.{service['metadata']['name']}.{namespace}.svc.cluster.local:{ports[port]}"
            for port in ("peer", "api", "http")
        )
        for pod in pods
    }


def test_a_new_volume_is_well_above_the_free_space_warning() -> None:
    [claim] = of_kind("coord.yaml", "StatefulSet")["spec"]["volumeClaimTemplates"]
    size = int(claim["spec"]["resources"]["requests"]["storage"].removesuffix("Gi")) << 30
    assert size >= 3 * FREE_BYTES_WARNING


def test_nodes_listen_on_the_loopback_that_port_forwarding_uses(tmp_path: Path) -> None:
    file = tmp_path / "cluster.toml"
    file.write_text(of_kind("coord.yaml", "ConfigMap")["data"]["cluster.toml"])
    hosts = {node.listen_address(port)[0] for node in load(file).nodes for port in ("api", "http")}
    assert hosts == {ALL_INTERFACES}


async def test_prometheus_reaches_only_a_port_that_changes_nothing(tmp_path: Path) -> None:
    rules = of_kind("coord.yaml", "NetworkPolicy")["spec"]["ingress"]
    assert [rule["ports"] for rule in rules if "prometheus" in str(rule)] == [[{"port": 7201}]]
    security = tomllib.loads(of_kind("coord.yaml", "ConfigMap")["data"]["cluster.toml"])["security"]
    settings = "\n".join(f"{key} = {json.dumps(value)}" for key, value in security.items())
    async with LocalCluster(tmp_path, nodes=1, security=settings) as cluster:
        url = f"http://{cluster.nodes['n1'].http}"
        async with aiohttp.ClientSession(url, headers={"Origin": url}) as http:
            assert (await http.get("/metrics")).status == 200
            assert (await http.post("/v1/session", json={})).status == 404
            assert (await http.post("/v1/do/Pause", json={"group": "payments"})).status == 404


async def test_the_sidecar_fails_over_before_the_lease_expires(
    tmp_path: Path,
) -> None:
    files = of_kind("payments.yaml", "ConfigMap")["data"]
    settings = f'[[group]]\nname = "payments"\nlease = "{LEASE_S:g}s"\n'
    cluster = LocalCluster(tmp_path / "nodes", nodes=1, settings=settings)
    async with cluster, AsyncExitStack() as cleanup:
        first = await Pod(tmp_path / "a", files, cluster).start(cleanup)
        await until(first.is_primary)
        second = await Pod(tmp_path / "b", files, cluster).start(cleanup)
        await until((tmp_path / "b/service.log").read_text)
        first.service.kill()
        await until(second.is_primary)


class Pod:
    """The two containers, with the files that they would see."""

    def __init__(self, folder: Path, files: dict[str, str], cluster: LocalCluster) -> None:
        folder.mkdir()
        self.folder, self._cluster = folder, cluster
        agent = files["agent.toml"].replace("/run/coord", str(folder))
        agent, found = re.subn(r"coord-\d\.coord\.coord\.svc[^\"]*", cluster.endpoints[0], agent)
        assert found == 3
        (folder / "agent.toml").write_text(agent)
        (folder / "service.py").write_text(files["service.py"])

    async def start(self, cleanup: AsyncExitStack) -> "Pod":
        folder, endpoints = self.folder, self._cluster.endpoints
        agent = await spawn(
            *(sys.executable, "-m", "coord.agent.main", "--config", str(folder / "agent.toml")),
            log=folder / "agent.log",
        )
        cleanup.push_async_callback(terminate, agent)
        # As the startup probe does.
        await until(lambda: (folder / "agent.sock").exists())
        variables = (f"POD_NAME={folder.name}", f"COORD_WITNESS={folder / 'agent.sock'}")
        program = ("/usr/bin/env", *variables, sys.executable, str(folder / "service.py"))
        self.service = await spawn(*program, log=folder / "service.log", endpoints=endpoints)
        cleanup.push_async_callback(terminate, self.service)
        return self

    def is_primary(self) -> bool:
        return "working" in (self.folder / "service.log").read_text()


async def terminate(process) -> None:
    with suppress(ProcessLookupError):
        process.terminate()
    await process.wait()


until = partial(eventually, timeout_s=LEASE_S)
