"""Every setting reaches the part that it controls. The ports are stand-ins; the rest is real."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import ANY, AsyncMock, Mock, create_autospec

import pytest

from coord.config import parse
from coord.config.schema import WebAuth
from coord.core.commands import SetNodes
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Node
from coord.daemon import wiring
from coord.daemon.local import LocalCluster
from coord.engine.raft import disk_health
from coord.errors import ConfigError, StorageError, Unavailable
from coord.limits.descriptors import connection_limits
from coord.store.v1.peer_pb2 import Hello
from coord.system import SystemClock, SystemRandomSource
from coord.web import dns
from tests.support.waiting import until

SETTINGS = """
[timing]
heartbeat = "700ms"
election_min = "160ms"
election_max = "480ms"
[[group]]
name = "workers"
slots = 3
"""
OBSERVED = (
    *("SyncObjEngine", "Replica", "NodeCredentials", "Authorizer", "OperatorSessions"),
    *("JoinGuard", "SystemDisk"),
)


class Parts:
    """Replaces the parts that listen, and observes how the others are created."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.made = folder, {}
        for name in OBSERVED:
            monkeypatch.setattr(wiring, name, self._observed(name, getattr(wiring, name)))
        self.server = Mock(stop=AsyncMock(), drain=AsyncMock())
        self.http, self.dns = Mock(close=AsyncMock()), Mock()
        self.links = Mock(start=AsyncMock(), close=AsyncMock(), connected={})
        self.monitor = Mock(run=AsyncMock(), reloaded=AsyncMock())
        for module, name, result in (
            (wiring, "start_server", self.server),
            (wiring, "start_http", self.http),
            (dns, "start_dns", self.dns),
            (wiring, "PeerLinks", self.links),
            (wiring, "ConfigMonitor", self.monitor),
            (wiring, "start_tracing", SimpleNamespace(wrap="tracing")),
            (wiring, "raise_descriptor_limit", 4096),
        ):
            setattr(self, name, create_autospec(getattr(module, name), return_value=result))
            monkeypatch.setattr(module, name, getattr(self, name))

    def _observed(self, name, kind):
        def create(*arguments, **options):
            made = self.made[name] = kind(*arguments, **options)
            if name == "NodeCredentials":
                made = self.made[name] = Mock(wraps=made, http_context="for pages")
                made.peer_contexts.return_value = "for peers"
            return made

        setattr(self, name, Mock(side_effect=create))
        return getattr(self, name)

    async def configure(self, nodes=1):
        cluster = LocalCluster(self.folder, nodes=nodes, settings=SETTINGS)
        own = f'name = "n1"\nzone = "z"\ndns = "127.0.0.1:{cluster.spare_ports[0]}"'
        self.config = parse(cluster.config.read_text().replace('name = "n1"', own), cluster.config)
        self.close = cluster.close
        return self.config


@pytest.fixture
async def parts(tmp_path, monkeypatch):
    parts, before = Parts(tmp_path, monkeypatch), asyncio.all_tasks()
    yield parts
    await parts.close()
    await until(lambda: asyncio.all_tasks() - before <= {asyncio.current_task()})


@pytest.mark.parametrize("fsync", [False, True])
async def test_engine_and_replica_run_with_the_configured_values(parts, fsync):
    config = await parts.configure()
    config = replace(config, storage=replace(config.storage, fsync=fsync, snapshot_every=77))
    async with await wiring.start_node(config, "n1") as node:
        await until(
            lambda: node.coordinator.leading and node.coordinator.state.settings.cluster_uid
        )
        state, report = node.coordinator.state, node.coordinator._reporter.build()
    settings = parts.SyncObjEngine.call_args.kwargs["settings"]
    assert (settings.election_min_ms, settings.election_max_ms) == (160, 480)
    assert (settings.append_period_ms, settings.fsync) == (40, fsync)
    assert parts.made["Replica"].snapshots.every == 77
    assert state.settings == replace(config.settings, cluster_uid=state.settings.cluster_uid)
    assert state.groups["workers"].spec == dict(config.groups)["workers"]
    own = config.node("n1")
    assert (node.name, report.zone, report.api, report.http) == ("n1", "z", own.api, own.http)
    assert (report.version, report.feature_level) == (wiring.version("coord"), FEATURE_LEVEL)
    assert report.incarnation == parts.PeerLinks.call_args.kwargs["hello"].incarnation != b""
    assert min(report.free_bytes, report.rss_bytes) > 0
    assert report.uptime_ms > 0
    assert report.round_trip_ms == 0


@pytest.mark.parametrize("guarded", [False, True])
async def test_each_port_gets_its_address_credentials_and_limit_and_is_closed(parts, guarded):
    config = await parts.configure()
    pages = WebAuth.TOKEN if guarded else WebAuth.OPEN
    security = replace(config.security, pages=pages, http_read_only=guarded)
    config, limits = replace(config, security=security), connection_limits(4096)
    async with await wiring.start_node(config, "n1") as node:
        assert (node.server, node.http) == (parts.server, parts.http)
        node.coordinator.drain = parts.server.drain
        await node.drain()
        assert parts.server.drain.await_count == 2
    coordinator, made, bindings = node.coordinator, parts.made, node.bindings
    credentials, authorizer, serve = (
        made["NodeCredentials"],
        made["Authorizer"],
        parts.server.dispatcher,
    )
    clock, rng = (parts.SyncObjEngine.call_args.kwargs[name] for name in ("clock", "rng"))
    assert (type(clock), type(rng)) == (SystemClock, SystemRandomSource)
    parts.Authorizer.assert_called_once_with(clock, ["n1"], security.access, insecure=True)
    parts.start_tracing.assert_called_once_with(coordinator, ANY)
    parts.start_server.assert_called_once_with(
        coordinator,
        address=config.node("n1").api,
        ips=bindings["api"].ips,
        clock=clock,
        rng=rng,
        credentials=credentials.api_credentials,
        connections_max=limits.api,
        heartbeat_ms=700,
        authorizer=authorizer,
        config=config,
        wrapper="tracing",
    )
    parts.start_http.assert_called_once_with(
        coordinator,
        address=config.node("n1").http,
        ips=bindings["http"].ips,
        call=serve.serve_http,
        tls="for pages",
        pages=pages,
        authenticate=authorizer.authenticate_page,
        authorize=authorizer.authorize,
        connections_max=limits.http,
        sessions=None if guarded else made["OperatorSessions"],
    )
    if not guarded:
        parts.OperatorSessions.assert_called_once_with(
            authorizer, serve.serve_http, clock, rng, host="127.0.0.1"
        )
    parts.start_dns.assert_called_once_with(
        coordinator,
        config.node("n1").dns,
        connections_max=limits.dns,
        ips=bindings["dns"].ips,
        servers=[config.node("n1").dns],
    )
    parts.PeerLinks.assert_called_once_with(
        name="n1",
        addresses={"n1": config.node("n1").peer},
        listen=config.node("n1").peer,
        hello=ANY,
        rng=rng,
        on_message=coordinator.receive,
        on_connected=ANY,
        on_disconnected=coordinator.disconnected,
        on_hello=ANY,
        on_removed=ANY,
        tls="for peers",
        election_max_ms=480,
    )
    parts.links.start.assert_called_once_with(bindings["peer"].ips)
    credentials.update_peer_port.assert_called_once_with(parts.links)
    credentials.update_client_ports.assert_called_once_with(parts.server, parts.http)
    assert parts.server.discovery.on_stale_term == parts.http.metrics.count_stale_term
    assert parts.server.acks.on_ack == parts.http.metrics.observe_ack
    for close in (parts.server.stop, parts.http.close, parts.dns.close, parts.links.close):
        close.assert_called_once_with()


@pytest.mark.parametrize("file", [None, "cluster.toml"])
async def test_a_reload_and_the_report_reach_every_part(parts, file):
    config, load = await parts.configure(), Mock()
    load.return_value = config
    parts.links.connected = {n: SimpleNamespace(round_trip_ms=n) for n in (2, 7, 3)}
    async with await wiring.start_node(config, "n1", load_config=load, file=file) as node:
        node.reload()
        await until(lambda: (parts.monitor.reloaded if file else load).called)
        report = node.coordinator._reporter.build()
    credentials = parts.made["NodeCredentials"]
    parts.NodeCredentials.assert_called_once_with(config, "n1", parts.made["Authorizer"], load)
    assert (credentials.reload.call_count, parts.monitor.reloaded.call_count) == (1, bool(file))
    assert [one.args for one in parts.ConfigMonitor.call_args_list] == [
        (file, node.coordinator)
    ] * bool(file)
    for part in (credentials, parts.server.acks, *[parts.monitor] * bool(file)):
        part.add_to_report.assert_any_call(report)
    assert report.round_trip_ms == 7


async def test_a_new_node_waits_for_its_peer_and_then_campaigns_at_once(parts):
    config = await parts.configure(nodes=2)
    config = replace(
        config, timing=replace(config.timing, election_min_ms=90_000, election_max_ms=99_000)
    )
    async with await wiring.start_node(config, "n1") as node:
        await until(lambda: node.coordinator.waiting_for == ("n2",))
        callbacks = SimpleNamespace(**parts.PeerLinks.call_args.kwargs)
        assert (
            callbacks.on_hello("n2", Hello(incarnation=b"first", feature_level=FEATURE_LEVEL))
            is None
        )
        assert "another data directory" in callbacks.on_hello(
            "n2", Hello(incarnation=b"second", feature_level=FEATURE_LEVEL)
        )
        callbacks.on_connected("n2")
        await until(lambda: sent_vote_request(parts))
    parts.links.send.reset_mock()
    async with await wiring.start_node(config, "n1") as node:
        parts.PeerLinks.call_args.kwargs["on_connected"]("n2")
        await until(lambda: parts.made["SyncObjEngine"].leadership().lost_s != float("inf"))
        assert not sent_vote_request(parts), "after a restart there may be a leader"


def sent_vote_request(parts):
    messages = [one.args for one in parts.links.send.call_args_list]
    return any(to == "n2" and envelope.raft.HasField("vote_request") for to, envelope in messages)


@pytest.mark.parametrize(("flag", "voters"), [("first_start", 2), ("joins", 0)])
async def test_a_flag_ends_the_wait_for_the_peers(parts, flag, voters):
    config = await parts.configure(nodes=2)
    async with await wiring.start_node(config, "n1", **{flag: True}) as node:
        await until(lambda: node.coordinator.status().last_index)
        assert len(parts.made["SyncObjEngine"].roster[0].voters) == voters


async def test_a_node_that_learns_that_it_joins_drops_the_configured_nodes(parts):
    async with await wiring.start_node(await parts.configure(nodes=2), "n1") as node:
        parts.PeerLinks.call_args.kwargs["on_hello"](
            "n2", Hello(epoch=1, feature_level=FEATURE_LEVEL)
        )
        await until(lambda: node.coordinator.status().last_index)
        assert node.coordinator.status().peers == ()


async def test_the_transport_follows_the_nodes_in_the_log_also_after_a_restart(parts):
    config = await parts.configure()
    async with await wiring.start_node(config, "n1") as node:
        await until(lambda: node.coordinator.leading)
        roster = node.coordinator.roster.with_node(Node(name="n2", peer="n2:1"))
        await node.coordinator.submit(SetNodes(request_id="r", roster=roster))
    async with await wiring.start_node(config, "n1") as node:
        await until(lambda: node.coordinator.leading)
    assert [one.args[0]["n2"] for one in parts.links.update_peers.call_args_list] == ["n2:1"] * 2


async def test_a_removed_node_stops_and_does_not_start_again(parts):
    config = await parts.configure(nodes=2)
    async with await wiring.start_node(config, "n1") as node:
        for reason in ("it was removed", "again"):
            parts.PeerLinks.call_args.kwargs["on_removed"](reason)
        with pytest.raises(ConfigError, match="n1 cannot continue: it was removed"):
            await node.failure
    assert wiring.REMOVED_MARKER in {path.name for path in config.data_dir("n1").iterdir()}
    with pytest.raises(ConfigError, match="it was removed"):
        await wiring.start_node(config, "n1")


async def test_a_foreign_directory_is_an_error_of_the_configuration_and_a_damaged_one_is_not(parts):
    config = await parts.configure()
    async with await wiring.start_node(config, "n1"):
        pass
    with pytest.raises(ConfigError, match="other"):
        await wiring.start_node(replace(config, cluster=replace(config.cluster, id="other")), "n1")
    (config.data_dir("n1") / "identity").write_text("damaged")
    with pytest.raises(StorageError):
        await wiring.start_node(config, "n1")


@pytest.mark.parametrize(
    ("cause", "kind"),
    [(OSError(), Unavailable), (RuntimeError(), Unavailable), (None, ConfigError)],
)
async def test_a_port_that_was_taken_at_the_last_moment_is_worth_a_restart(parts, cause, kind):
    parts.start_http.side_effect = error = ConfigError("cannot listen")
    error.__cause__ = cause
    with pytest.raises(kind, match="cannot listen"):
        await wiring.start_node(await parts.configure(), "n1")
    parts.server.stop.assert_called_once_with()


async def test_the_engine_uses_each_measurement_of_the_free_space(parts, monkeypatch):
    monkeypatch.setattr(disk_health, "SPACE_CHECK_S", 3600)
    async with await wiring.start_node(await parts.configure(), "n1") as node:
        await until(lambda: node.coordinator.leading)
        health = parts.made["SyncObjEngine"]._health
        assert not health.space
        low = SimpleNamespace(f_bavail=32, f_frsize=1 << 20, f_files=0)
        monkeypatch.setattr("os.fstatvfs", lambda _: low)
        await until(lambda: health.space)


async def test_the_free_space_is_measured_again_and_again_but_with_pauses(monkeypatch):
    monkeypatch.setattr(wiring, "SPACE_CHECK_S", 0.02)
    disk, loop = Mock(), asyncio.get_running_loop()
    disk.measure_space_for.side_effect = OSError
    started_s, measuring = loop.time(), asyncio.create_task(wiring._measure_space(disk, Mock()))
    await until(lambda: disk.measure_space_for.call_count >= 3)
    measuring.cancel()
    assert disk.measure_space_for.call_count <= (loop.time() - started_s) / 0.01
