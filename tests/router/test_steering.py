"""The router's decisions, with scripted nodes and a proxy that only records its orders."""

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from coord.api.v1 import discovery_pb2, types_pb2
from coord.client.transport.binding import Answer
from coord.client.transport.directory import NodeDirectory
from coord.core.identity import ClusterIdentity
from coord.core.planning.routers import LEASE_MS
from coord.errors import PermissionDenied, Rejected, Unauthenticated, Unavailable
from coord.router import logins, logins_reports, role_check, routes
from coord.router import router as routers
from coord.router.addresses import resolve_member
from coord.router.logins_probe import Probe
from coord.router.role_query import ServerRole
from coord.router.router import Router, first_of
from coord.router.settings import RouterSettings
from coord.router.view import FILE, View
from tests.support.router import Service
from tools.polling import eventually

A, B = "10.0.0.1:80", "10.0.0.2:80"


def view(index, term, address=A, cluster="main", state="serving"):
    owner = address and f"member-{term}"
    slot = types_pb2.Slot(term=term, owner=owner, owner_address=address, state=state)
    return View.of(cluster, index, slot)


def database(*open_to):
    rules = types_pb2.LoginRules(known=True, rules=[{"hosts": open_to}])
    return types_pb2.Member(id="member-1", role=types_pb2.ROLE_PRIMARY, logins=rules)


class ScriptedNodes:
    def __init__(self):
        self.directory = NodeDirectory(["node:1", "node:2", "node:3"])
        self.directory.cluster.restore({"id": "main"})
        self.current = None
        """None while the nodes are down."""
        self.reports = []
        self.takes_reports = True
        self.on_view = None
        self.request_timeout_s = 0.2
        self.targets = {}
        self.status = None
        self.refusals = {}
        """The errors of `read` and `report`."""
        self.members = [database()]
        self.reports_list_members = True
        self.listings = 0
        """The calls of ListMembers for login rules."""

    async def _call(self, method, request, response):
        self.listings += 1
        return response(members=self.members)

    async def list_members(self):
        return []

    async def close(self):
        pass

    def publish(self, new):
        self.current = new
        self.on_view(new)

    async def follow(self, on_view):
        self.on_view = on_view
        await asyncio.Future()

    async def read(self):
        await asyncio.sleep(0.01)
        if "read" in self.refusals:
            raise self.refusals["read"]
        if self.current is None:
            raise Unavailable("no answer")
        return self.current

    async def report(self, router, status=None, *, drained_term=0, list_members=False):
        if "report" in self.refusals:
            raise self.refusals["report"]
        if not self.takes_reports:
            raise Unavailable("no answer")
        self.reports.append(drained_term)
        response = discovery_pb2.ReportRouterResponse()
        response.lease.FromSeconds(3600)
        if list_members and self.reports_list_members:
            response.members.extend(self.members)
        self.status = status
        response.request_timeout.FromMilliseconds(round(1000 * self.request_timeout_s))
        for address, action in self.targets.items():
            response.targets.add(
                member="m", address=address, session=(A, B).index(address), action=action
            )
        return response


class RecordingProxy:
    def __init__(self):
        self.orders = []
        self.idle = True
        self.faults = []
        self.checks = 0
        self.prepared = []

    async def reject(self):
        self.orders.append("reject")

    async def send_to(self, *servers):
        self.orders.append(" ".join(sorted(one.address for one in servers)) or "hold")

    async def finish(self, address):
        self.orders.append("finish")
        await eventually(lambda: self.idle)

    async def drain(self, address):
        self.orders.append("drain")
        await eventually(lambda: self.idle)

    async def disconnect(self, address):
        self.orders.append("disconnect")

    async def check(self):
        self.checks += 1
        if self.faults:
            raise self.faults.pop()

    async def prepare(self, settings):
        self.prepared.append(settings)

    async def reload(self):
        pass

    def warnings(self):
        return []

    async def until(self, *orders):
        await eventually(lambda: tuple(self.orders[-len(orders) :]) == orders)


class ScriptedAgent:
    def __init__(self):
        self.role = None
        """None while it does not answer."""
        self.questions = 0

    async def ask(self, name, address, timeout_s):
        self.questions += 1
        return self.role if address == A else None

    async def until_asked(self):
        """Waits until the router has acted on the present role."""
        enough = self.questions + 2
        await eventually(lambda: self.questions >= enough)


@pytest.fixture
def agent(monkeypatch):
    """The agent of the member at A."""
    agent = ScriptedAgent()
    monkeypatch.setattr(role_check, "ask_role", agent.ask)
    monkeypatch.setattr(role_check, "INTERVAL_S", 0.02)
    return agent


@pytest.fixture
def routing(tmp_path, monkeypatch, agent):
    monkeypatch.setattr(routers, "RETRY_S", 0.02)
    monkeypatch.setattr(routes, "CHECK_S", 0.02)
    monkeypatch.setattr(routes, "REST_CHECK_MS", 20)
    monkeypatch.setattr(routes, "STREAMS_END_S", 3600)

    @asynccontextmanager
    async def routing(current=None, group="payments", to="primary", protocol="http", **script):
        nodes, proxy = ScriptedNodes(), RecordingProxy()
        vars(nodes).update(current=current, **script)
        settings = RouterSettings(
            group=group, host="*", port=80, id="r", to=to, protocol=protocol, state=tmp_path
        )
        router = nodes.router = Router(settings, nodes)
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(first_of(router.follow(), router.steer(proxy)))
            await eventually(lambda: nodes.on_view or settings.spreads)
            yield nodes, proxy
            running.cancel()

    return routing


async def until_saved(folder, term):
    await eventually(
        lambda: json.loads((folder / FILE).read_text())["view"]["term"] == term, ignoring=(OSError,)
    )


@pytest.mark.parametrize("state", ["starting", "failing", "of a later release"])
async def test_an_owner_gets_callers_only_while_it_serves(routing, state):
    async with routing(view(1, 1, state="serving")) as (nodes, proxy):
        await proxy.until(A)
        nodes.publish(view(2, 1, state=state))
        await proxy.until(A, "hold")
        nodes.publish(view(3, 1, state="serving"))
        await proxy.until(A, "hold", A)


async def test_a_new_term_at_the_same_address_ends_the_old_connections(routing):
    async with routing(view(1, 1)) as (nodes, proxy):
        await proxy.until(A)
        nodes.publish(view(2, 2))
        await proxy.until(A, "hold", "disconnect", A)


async def test_a_drain_is_reported_at_once_and_withdrawn_if_the_move_is_abandoned(routing):
    async with routing(view(1, 7)) as (nodes, proxy):
        await proxy.until(A)
        nodes.publish(view(2, 7, state="draining"))
        await eventually(lambda: nodes.reports[-1] == 7)
        nodes.publish(view(3, 7))
        await proxy.until(A, "finish", "hold", "drain", A)
        await eventually(lambda: nodes.reports[-1] == 0)


async def test_connections_that_outlast_the_drain_are_closed(routing):
    async with routing(view(1, 7)) as (nodes, proxy):
        await proxy.until(A)
        proxy.idle = False
        nodes.publish(view(2, 7, state="draining"))
        await eventually(lambda: nodes.reports[-1] == 7)
        assert proxy.orders[-2:] == ["drain", "disconnect"]


async def test_callers_are_held_only_when_the_requests_in_flight_have_finished(
    routing, monkeypatch
):
    monkeypatch.setattr(routes, "STREAMS_END_S", 0)
    async with routing(view(1, 7), request_timeout_s=3600) as (nodes, proxy):
        await proxy.until(A)
        proxy.idle = False
        nodes.publish(view(2, 7, state="draining"))
        await proxy.until(A, "finish")
        assert 7 not in nodes.reports
        proxy.idle = True
        await proxy.until(A, "finish", "hold", "drain", "disconnect")
        await eventually(lambda: nodes.reports[-1] == 7 and nodes.status.holding)


async def test_one_of_several_targets_is_in_use_until_it_is_drained(routing, tmp_path):
    targets = {A: "send", B: "send"}
    async with routing(to="owners", request_timeout_s=3600, targets=targets) as (nodes, proxy):
        await proxy.until(f"{A} {B}")
        proxy.idle, targets[A] = False, "drain"
        await proxy.until(B, "drain")
        assert sorted(nodes.status.in_use) == [0, 1]
        proxy.idle = True
        await eventually(lambda: nodes.status.in_use == [1])
        await eventually(lambda: "drain" in (tmp_path / FILE).read_text(), ignoring=(OSError,))
    async with routing(to="owners", takes_reports=False) as (_, proxy):
        await proxy.until(B)


async def test_a_proxy_is_replaced_after_two_unanswered_checks_but_not_after_one(routing):
    with pytest.RaisesGroup(ConnectionError):
        async with routing(view(1, 1)) as (nodes, proxy):
            proxy.faults = [TimeoutError()]
            await eventually(lambda: not proxy.faults)
            nodes.publish(view(2, 2, B))
            await proxy.until(B)
            proxy.faults = [ConnectionError(), ConnectionError()]
            await asyncio.sleep(10)


async def test_a_move_without_a_registration_does_not_wait_for_the_drain(routing, monkeypatch):
    monkeypatch.setattr(routes, "REQUEST_TIMEOUT_S", 3600)
    async with routing(view(1, 1), takes_reports=False) as (nodes, proxy):
        await proxy.until(A)
        proxy.idle = False
        nodes.publish(view(2, 1, state="draining"))
        await proxy.until("drain")
        nodes.publish(view(3, 2, B))
        await proxy.until("drain", "disconnect", B)


async def test_a_proxy_that_is_stuck_counts_as_failed(routing, monkeypatch):
    monkeypatch.setattr(routes, "ORDER_TIMEOUT_S", 0.05)
    with pytest.RaisesGroup(TimeoutError):
        async with routing(view(1, 1)) as (nodes, proxy):
            await proxy.until(A)
            proxy.disconnect = lambda address: asyncio.Future()
            nodes.publish(view(2, 2, B))
            await asyncio.sleep(10)


async def test_the_owner_gets_callers_again_if_the_nodes_vanish_during_a_drain(routing):
    async with routing(view(1, 1)) as (nodes, proxy):
        await proxy.until(A)
        nodes.publish(draining := view(2, 1, state="draining"))
        await eventually(lambda: nodes.reports[-1] == 1)
        nodes.current = None
        await proxy.until("drain", A)
        nodes.current = draining
        await proxy.until("drain", A, "finish", "hold", "drain")


async def test_a_stale_node_is_ignored_but_a_restored_cluster_is_followed(routing):
    async with routing(view(9, 2, B)) as (nodes, proxy):
        await proxy.until(B)
        nodes.on_view(view(8, 1, A))
        await asyncio.sleep(0.05)
        assert A not in proxy.orders
        nodes.publish(view(1, 3, A, cluster="restored"))
        await proxy.until(B, "hold", "disconnect", A)


async def test_the_remembered_primary_is_used_only_if_no_node_answers(routing, tmp_path):
    async with routing(view(9, 1, A)):
        await until_saved(tmp_path, 1)
    async with routing() as (nodes, proxy):
        nodes.on_view(view(8, 1, B))
        await proxy.until(A)
        assert B not in proxy.orders
    async with routing(view(3, 2, B)) as (_, proxy):  # The cluster was set up again.
        await proxy.until(B)
        assert A not in proxy.orders


@pytest.mark.parametrize("to", ["primary", "standbys"])
@pytest.mark.parametrize("ancestors", [(), ("main",)])
async def test_targets_are_dropped_when_another_cluster_has_the_endpoints(
    routing, tmp_path, to, ancestors
):
    async with routing(view(9, 1, A), to=to, targets={A: "send"}):
        await eventually(lambda: A in (tmp_path / FILE).read_text(), ignoring=(OSError,))
    async with routing(to=to, takes_reports=False) as (nodes, proxy):
        await proxy.until(A)
        other = Answer(ClusterIdentity("other", "uid", 1, ancestors), has_leader=True)
        nodes.directory.cluster.settle({"node:1": other, "node:2": other}, 0)
        await proxy.until(A, "hold", "disconnect")
        await eventually(lambda: A not in (tmp_path / FILE).read_text())


@pytest.mark.parametrize("to", ["primary", "standbys"])
async def test_a_router_has_no_targets_while_the_nodes_deny_it_access(routing, tmp_path, to):
    script = {"to": to, "targets": {A: "send"}}
    async with routing(view(9, 1, A), **script):
        await eventually(lambda: A in (tmp_path / FILE).read_text(), ignoring=(OSError,))
    refusals = dict.fromkeys(("read", "report"), PermissionDenied("no entry"))
    async with routing(view(9, 1, A), refusals=refusals, **script) as (_, proxy):
        await eventually(lambda: A not in (tmp_path / FILE).read_text())
        assert A not in proxy.orders
        refusals.clear()
        await proxy.until(A)


@pytest.mark.parametrize(
    "refusals",
    [
        dict.fromkeys(("read", "report"), Unauthenticated("wrong token")),
        {"report": PermissionDenied("a viewer may only read")},
    ],
)
async def test_a_wrong_token_or_role_does_not_cost_the_primary(routing, tmp_path, caplog, refusals):
    async with routing(view(9, 1, A)):
        await until_saved(tmp_path, 1)
    async with routing(view(9, 1, A), refusals=refusals) as (_, proxy):
        await proxy.until(A)
        await eventually(lambda: "not registered" in caplog.text)
        await asyncio.sleep(0.1)
        assert proxy.orders == [A]


@pytest.mark.parametrize("answers", [["other"], ["other", "other", "main"]])
async def test_wrong_endpoints_do_not_cost_the_remembered_primary(routing, tmp_path, answers):
    async with routing(view(9, 1, A)):
        await until_saved(tmp_path, 1)
    async with routing(takes_reports=False) as (nodes, proxy):
        found = {f"node:{n}": Answer(ClusterIdentity(one)) for n, one in enumerate(answers, 1)}
        nodes.directory.cluster.settle(found, 0)
        await proxy.until(A)
        await asyncio.sleep(0.1)
        assert proxy.orders == [A]


async def test_the_file_of_another_group_or_a_damaged_one_is_ignored(routing, tmp_path, caplog):
    async with routing(view(9, 1, A)):
        await until_saved(tmp_path, 1)
    saved = (tmp_path / FILE).read_text()
    for group, content in (
        ("orders", saved),
        ("payments", saved[:20]),
        ("payments", saved.replace('"index": 9', '"index": "9"')),
    ):
        (tmp_path / FILE).write_text(content)
        caplog.clear()
        async with routing(group=group) as (_, proxy):
            await eventually(lambda: "the nodes do not answer" in caplog.text)
            await asyncio.sleep(0.02)
            assert proxy.orders == []


@pytest.mark.parametrize(
    "address",
    [
        "10.0.0.1",
        "http://10.0.0.1:80",
        "10.0.0.1:80; disable frontend callers",
        "10.0.0.1 port 1\nshutdown frontend callers:80",
        "[fe80::1%x;shutdown frontend callers]:80",
        "0.0.0.0:80",
    ],
)
async def test_an_unusable_address_does_not_reach_the_proxy(routing, caplog, address):
    async with routing(view(1, 1, address)) as (nodes, proxy):
        await eventually(lambda: "cannot use" in caplog.text)
        nodes.publish(view(2, 2, B))
        await proxy.until(B)
        assert set(proxy.orders) <= {"hold", B}


async def test_an_owner_without_an_address_is_reported_with_the_remedy(routing, caplog):
    async with routing(View(cluster="main", term=1, owner="a", state="serving")):
        await eventually(lambda: "cannot use" in caplog.text)
        assert "states no address; set `address`" in caplog.text


async def test_a_new_cause_of_not_being_registered_is_logged_once(routing, caplog):
    errors = [Unavailable("no answer 1"), Unavailable("no answer 2")]
    errors += [Rejected("wrong role"), Rejected("wrong role")]

    async def report(router, status=None, **_):
        if not errors:
            await asyncio.Future()
        raise errors.pop(0)

    async with routing(view(1, 7)) as (nodes, _):
        nodes.report = report
        nodes.publish(view(2, 7, state="draining"))
        await eventually(lambda: not errors)
    causes = [text.rpartition(": ")[2] for text in caplog.messages if "not registered" in text]
    assert causes == ["no answer 1", "wrong role"]


async def test_a_router_leaves_although_its_last_report_failed(tmp_path, monkeypatch):
    monkeypatch.setattr(routers, "RETRY_S", 0.02)
    nodes, leaves = ScriptedNodes(), []

    async def report(router, status=None, *, leave=False, **_):
        leaves.append(leave)
        if len(leaves) > 1:
            raise Unavailable("no answer")
        return discovery_pb2.ReportRouterResponse()

    nodes.report, nodes.close = report, lambda: asyncio.sleep(0)
    router = Router(RouterSettings(group="g", host="*", port=80, id="r", state=tmp_path), nodes)
    await first_of(router.follow(), eventually(lambda: len(leaves) > 1))
    await router.close()
    assert leaves[-1]


async def test_a_host_name_leads_to_the_address_that_accepts_connections(monkeypatch):
    async def resolve(host):
        return ["127.0.0.2", "127.0.0.1"]

    monkeypatch.setattr("coord.router.addresses.resolve", resolve)
    service = await Service("a").listen()
    assert await resolve_member(f"both.example:{service.port}") == service.address
    await service.close()


async def test_a_lower_log_index_is_followed_if_a_majority_confirms_it(routing):
    async with routing(view(500, 7)) as (nodes, proxy):
        await proxy.until(A)
        nodes.publish(view(20, 1 << 60, B))  # All nodes were rolled back.
        await proxy.until(B)


@pytest.fixture
def unheard(monkeypatch):
    """The scripted nodes ask for hourly reports, so the router soon misses them."""
    monkeypatch.setattr(role_check, "HEARD_S", 0.05)


async def test_only_a_standby_loses_its_callers_and_only_a_primary_gets_them_back(
    routing, agent, unheard
):
    async with routing(view(1, 1)) as (_, proxy):
        await proxy.until(A)
        for agent.role in (None, ServerRole.PRIMARY, ServerRole.OTHER):
            await agent.until_asked()
        assert proxy.orders == [A]
        for agent.role in (ServerRole.STANDBY, None, ServerRole.OTHER):
            await agent.until_asked()
            assert proxy.orders == [A, "hold", "disconnect"]
        agent.role = ServerRole.PRIMARY
        await proxy.until("disconnect", A)


async def test_callers_stay_held_during_a_long_promotion(routing, agent, unheard, monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(role_check, "monotonic_s", lambda: now_s[0])
    async with routing(view(1, 1)) as (_, proxy):
        await proxy.until(A)
        for agent.role in (
            ServerRole.STANDBY,
            ServerRole.OTHER,
            ServerRole.OTHER,
            ServerRole.OTHER,
        ):
            now_s[0] += role_check.SILENCE_S / 2
            await agent.until_asked()
        assert proxy.orders == [A, "hold", "disconnect"]


async def test_an_agent_that_stays_silent_no_longer_holds_callers(
    routing, agent, unheard, monkeypatch
):
    monkeypatch.setattr(role_check, "SILENCE_S", 0.1)
    async with routing(view(1, 1)) as (_, proxy):
        await proxy.until(A)
        agent.role = ServerRole.STANDBY
        await proxy.until("disconnect")
        agent.role = None
        await proxy.until("disconnect", A)


async def test_a_former_primary_gets_no_callers_when_the_nodes_return(
    routing, agent, unheard, monkeypatch
):
    async with routing(view(1, 1)) as (nodes, proxy):
        await proxy.until(A)
        agent.role = ServerRole.STANDBY
        await proxy.until("disconnect")
        monkeypatch.setattr(role_check, "HEARD_S", 3600)
        nodes.on_new_leader()  # A report succeeds, but no watch has brought news yet.
        await agent.until_asked()
        assert proxy.orders == [A, "hold", "disconnect"]
        nodes.publish(view(2, 2, A))
        await proxy.until("disconnect", A)


@pytest.mark.parametrize("is_remembered", [True, False])
async def test_a_router_that_starts_beside_a_cut_off_node_asks_before_it_sends(
    routing, agent, tmp_path, caplog, is_remembered
):
    if is_remembered:
        async with routing(view(9, 1, A)):
            await until_saved(tmp_path, 1)
    agent.role = ServerRole.STANDBY
    async with routing(takes_reports=False) as (nodes, proxy):
        nodes.on_view(view(10, 2, A))
        await eventually(lambda: "no longer primary" in caplog.text)
        await agent.until_asked()
        assert A not in proxy.orders


@pytest.mark.parametrize("refused", ["read", "report"])
async def test_no_agent_is_asked_while_the_nodes_are_heard(routing, agent, monkeypatch, refused):
    now_s, refusals = [0.0], dict.fromkeys(("read", "report"), Unavailable("no answer"))
    monkeypatch.setattr(role_check, "monotonic_s", lambda: now_s[0])
    monkeypatch.setattr(role_check, "INTERVAL_S", 3600)
    async with routing(view(1, 1), refusals=refusals) as (nodes, proxy):
        nodes.on_view(nodes.current)
        await asyncio.sleep(0.05)  # The watch is faster than the first call.
        nodes.refusals = {refused: refusals[refused]}
        await proxy.until(A)
        now_s[0] += 3600
        nodes.refusals = refusals
        nodes.publish(view(2, 2, B))
        await proxy.until(B)
        assert agent.questions == 0


async def test_the_read_port_sends_to_standbys_without_the_nodes(routing, agent, tmp_path):
    agent.role = ServerRole.STANDBY
    async with routing(to="standbys", targets={A: "send"}):
        await eventually(lambda: A in (tmp_path / FILE).read_text(), ignoring=(OSError,))
    async with routing(to="standbys", takes_reports=False) as (_, proxy):
        await proxy.until(A)
        assert agent.questions == 0


def test_the_nodes_count_as_heard_from_one_report_to_the_next():
    assert role_check.HEARD_S > LEASE_MS / 3000


# ---- at rest ----

HOUR_MS = 3_600_000


@pytest.fixture
def database_routing(routing, monkeypatch):
    monkeypatch.setattr(routers, "REPORT_LOGINS_MS", 20)
    monkeypatch.setattr(logins, "probe_postgres", AsyncMock(return_value=Probe()))
    monkeypatch.setattr(logins, "_sources", AsyncMock(return_value=["10.0.0.9"]))
    return lambda **script: routing(view(1, 1), protocol="postgres", **script)


async def test_the_replies_to_reports_replace_the_listing_of_members(database_routing, monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(logins_reports, "monotonic_s", lambda: now_s[0])
    monkeypatch.setattr(routes, "CHECK_S", 3600)
    monkeypatch.setattr(routes, "ADMIT_AGAIN_S", 3600)
    async with database_routing() as (nodes, proxy):
        await proxy.until(A)
        assert nodes.listings == 1  # A new target is never admitted by an earlier reply.
        for member, orders in ((database("*"), ("reject", "disconnect")), (database(), (A,))):
            nodes.members = [member]
            now_s[0] += logins_reports.FRESH_S + 0.1
            await proxy.until(*orders)
        assert nodes.listings == 1


@pytest.mark.parametrize("lost", ["reports_list_members", "takes_reports"])
async def test_an_open_login_is_refused_although_no_reply_lists_the_members(
    database_routing, monkeypatch, lost
):
    monkeypatch.setattr(logins_reports, "FRESH_S", 0.01)
    monkeypatch.setattr(routes, "ADMIT_AGAIN_S", 0.05)
    async with database_routing() as (nodes, proxy):
        await proxy.until(A)
        enough = len(nodes.reports) + 3
        await eventually(lambda: len(nodes.reports) >= enough)
        setattr(nodes, lost, False)
        nodes.members = [database("*")]
        await proxy.until("reject", "disconnect")


def test_an_open_login_is_refused_within_1800_ms_of_its_report():
    assert logins_reports.FRESH_S < routes.CHECK_S
    assert routers.REPORT_LOGINS_MS / 1000 < routes.ADMIT_AGAIN_S < 1.8


async def test_a_proxy_is_checked_often_only_after_a_change(routing, monkeypatch):
    monkeypatch.setattr(routes, "CHECK_S", 0.002)
    monkeypatch.setattr(routes, "until_multiple_ms", lambda _: HOUR_MS)
    async with routing(view(1, 1)) as (nodes, proxy):
        await proxy.until(A)
        await eventually(lambda: proxy.checks >= routes.CHECKS_AFTER_CHANGE)
        await asyncio.sleep(0.05)
        assert proxy.checks <= 2 * routes.CHECKS_AFTER_CHANGE
        enough = proxy.checks + routes.CHECKS_AFTER_CHANGE
        nodes.publish(view(2, 2, B))
        await eventually(lambda: proxy.checks >= enough)


async def test_a_proxy_that_fails_at_rest_is_replaced(routing):
    with pytest.RaisesGroup(ConnectionError):
        async with routing(view(1, 1)) as (_, proxy):
            await eventually(lambda: proxy.checks > 2 * routes.CHECKS_AFTER_CHANGE)
            proxy.faults = [ConnectionError(), TimeoutError()]
            await asyncio.sleep(10)


async def test_files_are_read_rarely_but_new_settings_apply_at_once(routing, monkeypatch):
    monkeypatch.setattr(routes, "CHECK_S", 0.002)
    monkeypatch.setattr(routes, "until_multiple_ms", lambda _: HOUR_MS)
    async with routing(view(1, 1)) as (nodes, proxy):
        await proxy.until(A)
        proxy.prepared.clear()
        await asyncio.sleep(0.05)
        assert len(proxy.prepared) <= 1
        settings = replace(nodes.router.settings, max_connections=7)
        await nodes.router.reload(settings, nodes)
        await eventually(lambda: settings in proxy.prepared)


async def test_files_are_read_again_at_rest(routing, monkeypatch):
    monkeypatch.setattr(routes, "FILES_MS", 5)
    async with routing(view(1, 1)) as (_, proxy):
        await proxy.until(A)
        enough = len(proxy.prepared) + 3
        await eventually(lambda: len(proxy.prepared) >= enough)
