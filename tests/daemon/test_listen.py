"""What a node binds, and what it does while an address or a certificate is not usable yet."""

import asyncio
import re
import socket
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from coord.config import certs, load
from coord.config.schema import Listen
from coord.daemon import startup
from coord.daemon.listen import choose_bindings
from coord.daemon.local import LocalCluster
from coord.daemon.wiring import start_node
from coord.errors import ConfigError, Unavailable
from coord.net import sockets

TLS = 'ca = "certs/ca.crt"\ncert = "certs/{node}.crt"\nkey = "certs/{node}.key"'


@pytest.fixture
def single(tmp_path):
    """`single(security)` writes the configuration of one node with free ports, and loads it."""
    clusters = []

    def configure(security="insecure = true"):
        clusters.append(LocalCluster(tmp_path, nodes=1, security=security))
        return load(clusters[-1].config)

    yield configure
    for cluster in clusters:
        asyncio.run(cluster.close())


def resolve_to(monkeypatch, *ips):
    async def resolve(host):
        return list(ips)

    monkeypatch.setattr(sockets, "resolve", resolve)


async def test_insecure_judges_the_addresses_that_would_be_bound(single, monkeypatch):
    config = single()
    with pytest.raises(ConfigError, match=r"loopback only, but the api port .* all interfaces"):
        await choose_bindings(config, replace(config.nodes[0], listen=Listen(api="*")))
    resolve_to(monkeypatch, "10.0.0.1")
    monkeypatch.setattr("coord.daemon.listen._is_local", lambda ip: True)
    with pytest.raises(ConfigError, match=r"would listen on 10\.0\.0\.1"):
        await choose_bindings(config, replace(config.nodes[0], listen=Listen(host="localhost")))


async def test_every_port_binds_each_local_address_of_a_name(single, monkeypatch, caplog):
    config = single()
    resolve_to(monkeypatch, "198.51.100.1", "127.0.0.2", "127.0.0.3")
    node_config = replace(config.nodes[0], listen=Listen(host="localhost"))
    async with await start_node(replace(config, nodes=(node_config,)), "n1") as node:
        assert list(node.bindings) == ["peer", "api", "http"]
        for binding in node.bindings.values():
            assert binding.ips == ("127.0.0.2", "127.0.0.3")
            for ip in binding.ips:
                socket.create_connection((ip, binding.number), timeout=30).close()
    assert any("also resolves to 198.51.100.1" in vars(r).get("why", "") for r in caplog.records)


@pytest.mark.parametrize("port", ["peer", "api", "http"])
async def test_a_port_in_use_is_waited_for_and_then_is_no_configuration_error(
    single, monkeypatch, port
):
    config = single()
    monkeypatch.setattr(startup, "RETRY_S", 0.01)
    with socket.create_server(config.nodes[0].listen_address(port)):
        with monkeypatch.context() as patch:
            patch.setattr(startup, "WAIT_S", 0.05)
            with pytest.raises(Unavailable, match=rf"\({port}\): Address already in use"):
                await start_node(config, "n1")
        starting = asyncio.create_task(start_node(config, "n1"))
        assert not (await asyncio.wait({starting}, timeout=0.1))[0]
    async with await starting as node:
        assert str(node.bindings[port]) == getattr(config.nodes[0], port)


async def test_a_missing_certificate_is_waited_for_only_after_the_first_start(
    single, tmp_path, monkeypatch
):
    config = single(TLS)
    monkeypatch.setattr(startup, "WAIT_S", 0)
    with pytest.raises(ConfigError, match="cannot read"):
        await start_node(config, "n1")
    certs.create_authority(tmp_path / "certs")
    _, key = certs.issue(tmp_path / "certs", "n1", hosts=["127.0.0.1"])
    async with await start_node(config, "n1"):
        key.unlink()
    with pytest.raises(Unavailable, match=re.escape(f"{key}, which is set in [security]")):
        await start_node(config, "n1")


async def test_a_certificate_from_the_future_is_waited_for(single, tmp_path, monkeypatch):
    monkeypatch.setattr(startup, "WAIT_S", 0)
    certs.create_authority(tmp_path / "certs")
    with monkeypatch.context() as patch:
        patch.setattr(certs, "current_time", lambda: datetime.now(UTC) + timedelta(days=30))
        certs.issue(tmp_path / "certs", "n1", hosts=["127.0.0.1"])
    with pytest.raises(Unavailable, match="clock is set"):
        await start_node(single(TLS), "n1")


async def test_the_data_directory_of_another_cluster_is_a_configuration_error(single):
    config = single()
    async with await start_node(config, "n1"):
        pass
    with pytest.raises(ConfigError, match="belongs to node n1 of cluster local"):
        await start_node(replace(config, cluster=replace(config.cluster, id="other")), "n1")
