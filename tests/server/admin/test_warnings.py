"""The warnings for each state of a group or node."""

from dataclasses import replace
from typing import Any

import pytest

from coord.api.v1 import types_pb2
from coord.core.commands import AddAuditEntry, Ending, RemoveMember, SetPause, Transfer
from coord.core.ids import GroupName
from coord.core.planning.ranking import Report
from coord.core.replication import Replication, ReplicationState
from coord.core.restarts import Restart, RestartPhase, RestartStep
from coord.core.state import Cause, FailoverMode, Router, Slot
from coord.node.interface import SessionFacts
from coord.server.admin.queries import members_to_proto
from coord.server.admin.warnings import cluster_warnings, group_warnings
from coord.store.v1 import peer_pb2
from coord.wire.conditions import assess_group
from coord.wire.warnings import add_warnings
from tests.support.server.one_node import join

DAY_MS = 86_400_000


def warnings(node: Any) -> list[str]:
    group = node.state.groups["g"]
    members = members_to_proto(node.state, group, node.facts)
    return list(map(str, group_warnings(node.state, group, members, node.clock.wall_ms())))


def of_cluster(*nodes_and_reports, quorum):
    return list(map(str, cluster_warnings(*nodes_and_reports, quorum=quorum)))


@pytest.fixture
def node(one_node: Any) -> Any:
    return one_node()


def test_a_primary_with_an_eligible_standby_in_another_zone_has_no_warning(node: Any) -> None:
    node.create("g")
    join(node, "a", zone="z1")
    join(node, "b", zone="z2")
    assert warnings(node) == []


def test_a_group_in_one_zone_has_a_warning(node: Any) -> None:
    node.create("g")
    join(node, "a", zone="z1")
    join(node, "b", zone="z1")
    assert warnings(node) == [
        "all eligible members are in zone z1: its loss takes the group down; "
        "add a member in another zone"
    ]


def test_a_member_without_an_address_has_a_warning_if_the_group_has_a_router(node):
    node.create("g")
    join(node, "a", address="")
    join(node, "b", address="10.0.0.2:80")
    assert warnings(node) == []
    node.state.groups["g"] = replace(node.state.groups["g"], routers=(Router(id="r"),))
    [warning] = warnings(node)
    assert warning.startswith("a has no address, so routers cannot send requests to it")


def test_an_empty_group_has_no_primary_yet(node: Any) -> None:
    node.create("g")
    assert warnings(node) == [
        "no primary yet: no eligible member has joined; start one with the SDK or coord-agent"
    ]


def test_a_standby_that_cannot_take_over_does_not_count(node: Any) -> None:
    node.create("g")
    join(node, "a")
    join(node, "b")
    session = node.state.session_of("g", "b")
    node.member_reports[session.handle] = Report(health=2, detail="no disk")
    assert warnings(node) == [
        "no standby is eligible: if the primary fails, no member takes over; "
        "b cannot: it reports itself failed: no disk; see: coordctl explain g",
        "b reports itself failed: no disk",
    ]


def test_a_manual_group_without_a_primary_names_the_command(node: Any) -> None:
    node.create("g", failover=FailoverMode.MANUAL, lease_ms=1000)
    join(node, "a")
    node.pass_ms(500)
    join(node, "b")
    node.pass_ms(600)
    assert warnings(node) == [
        "no primary since a left (expired); see: coordctl explain g",
        "failover is manual; choose with: coordctl failover g --to MEMBER",
    ]


def test_a_paused_group_has_a_warning(node: Any) -> None:
    node.create("g")
    join(node, "a")
    join(node, "b")
    node.apply(SetPause(request_id="", group=GroupName("g"), paused=True, reason="disk swap"))
    assert warnings(node) == [
        "paused (disk swap): no automatic transition, until an operator resumes it; "
        "to end the pause, run: coordctl resume g"
    ]


def test_flapping_and_a_missed_objective_have_warnings(node: Any) -> None:
    node.create("g", lease_ms=1000, objective_ms=1000, max_failovers=1)
    join(node, "a")
    node.pass_ms(500)
    join(node, "b")
    node.pass_ms(600)
    join(node, "c")
    assert warnings(node) == [
        "1 failover in 600 s, the group's limit: the next one waits for an operator; "
        "see: coordctl history g",
        "the last failover took 1100 ms, above the objective of 1000 ms; see: coordctl history g",
    ]


def test_a_drill_is_overdue_until_one_has_passed(node: Any) -> None:
    node.create("g", drill_every_ms=7 * DAY_MS)
    join(node, "a")
    join(node, "b")
    node.clock.ms += 9 * DAY_MS
    overdue = warnings(node)
    assert overdue[-1].endswith("run one with: coordctl drill run g")
    for verdict in ("failed", "passed"):
        assert warnings(node) == overdue
        outcome = f"crash {verdict}: 900 ms of 0 ms; a to b"
        node.apply(
            AddAuditEntry(
                request_id="", action="drill", target="g", outcome=outcome,
                at_ms=node.clock.wall_ms(),
            )
        )  # fmt: skip
    assert warnings(node) == []


def test_observers_do_not_count_toward_an_even_number_of_nodes():
    voters = [types_pb2.Node(name=f"n{number}", role="follower") for number in range(3)]
    observer = types_pb2.Node(name="far", role="observer", observer=True)
    assert of_cluster([*voters, observer], quorum=True) == []
    [warning] = of_cluster([*voters[:2], observer], quorum=True)
    assert warning.startswith("2 nodes survive no more failures than 1 would")


def test_node_problems_have_warnings() -> None:
    healthy = types_pb2.Node(name="n1", role="leader", free_bytes=1 << 40)
    behind = types_pb2.Node(name="n2", role="follower", lag=5000, stalls=2)
    disk = peer_pb2.NodeReport(node="n2", free_bytes=100 << 20)
    behind.worst_stall.FromMilliseconds(4000)
    assert of_cluster([healthy], quorum=True) == []
    assert of_cluster([healthy, behind], [disk], quorum=False) == [
        "no majority of nodes answers: no slot can be granted and leases expire; "
        "start the missing nodes, or repair the network between them",
        "node n2 is 5000 entries behind; if that lasts, check its disk, CPU and network",
        "node n2 has 100 MiB of disk left; free some space before it reaches 64 MiB",
        "node n2 stalled recently, for up to 4000 ms; is its machine overloaded or paused, "
        "or its disk slow?",
        "2 nodes survive no more failures than 1 would; add or remove one",
    ]


def test_a_silent_node_is_distinguished_from_one_that_never_reported() -> None:
    silent, new = (types_pb2.Node(name=name, role="unreachable") for name in ("n1", "n2"))
    silent.silent_for.FromMilliseconds(7000)
    assert of_cluster([silent, new, types_pb2.Node()], quorum=True) == [
        "node n1 has not reported for 7 s; check that it runs and can be reached",
        "node n2 has not reported yet; check that it runs and can be reached",
    ]


def test_the_wait_after_a_restore_is_explained(node: Any) -> None:
    node.create("g")
    node.state.quiet_ms = 60_600
    assert "restored from a backup" in warnings(node)[0]


def test_a_standby_that_lags_too_much_does_not_count(node: Any) -> None:
    node.create("g", max_lag=10)
    for name, progress in (("a", 1000), ("b", 5)):
        join(node, name)
        node.member_reports[node.state.session_of("g", name).handle] = Report(progress=progress)
    assert warnings(node) == [
        "no standby is eligible: if the primary fails, no member takes over; "
        "b cannot: lag 995 > 10; see: coordctl explain g"
    ]


def test_failover_advice_names_the_vacant_slot(one_node: Any) -> None:
    node = one_node()
    node.create("g", slots=2, failover=FailoverMode.MANUAL)
    group = node.state.groups["g"]
    group = replace(group, slots=(replace(group.slots[0], owner=1), group.slots[1]))
    *_, last = group_warnings(node.state, group, [], 0)
    assert last.message.endswith("--to MEMBER --slot 1")


@pytest.mark.parametrize(
    ("term", "cause", "text"),
    [
        (0, Cause.NONE, "no primary yet"),
        (1, Cause.DRAINED, "no primary since a was drained"),
        (1, Cause.DRILL, "no primary since a drill ended the term of a"),
        (1, Cause.RESTORED, "no primary yet: restored from a backup"),
    ],
)
def test_a_vacancy_does_not_call_a_live_member_absent(node, term, cause, text):
    node.create("g")
    join(node, "a")
    slot = Slot(term=term, last_member="a", vacant_cause=cause)
    node.state.groups["g"] = replace(node.state.groups["g"], slots=(slot,))
    assert warnings(node) == [f"{text}; see: coordctl explain g"]


@pytest.mark.parametrize(
    ("phase", "health", "code", "summary"),
    [
        (RestartPhase.RESTARTING, 0, "member_restarting", "b is being restarted"),
        (RestartPhase.RESTARTING, 2, "member_failed", "unfit: b"),
        (RestartPhase.WAITING, 0, "member_unfit", "unfit: b"),
    ],
)
def test_a_restart_is_no_fault_and_hides_none(node, phase, health, code, summary):
    node.create("g")
    for name in "abc":
        join(node, name)
    report = Report(health=health, replication=Replication(state=ReplicationState.STARTING))
    facts = {node.state.session_of("g", "b").handle: SessionFacts(report=report)}
    restart = Restart(id="r", steps=(RestartStep(member="b"),), phase=phase)
    group = node.state.groups["g"] = replace(node.state.groups["g"], restarts=(restart,))
    message = types_pb2.Group(members=members_to_proto(node.state, group, facts.get))
    add_warnings(message, group_warnings(node.state, group, message.members, 0))
    assert [one.code for one in message.warning_details] == [code]
    assert assess_group(message, None).summary == summary


def make_database(node, **fields):
    node.state.groups["g"] = replace(node.state.groups["g"], data="1", **fields)


@pytest.mark.parametrize(
    ("cause", "text"), [(Cause.CLOSED, "c was stopped"), (Cause.WITNESSED, "c is lost")]
)
def test_a_databases_member_is_lost_until_it_returns_or_is_removed(node, cause, text):
    def end():
        ending = Ending(handle=node.state.session_of("g", "c").handle, cause=cause)
        node.apply(Transfer(endings=(ending,)))

    node.create("g")
    for name in "abc":
        join(node, name)
    end()
    assert warnings(node) == []
    make_database(node)
    [warning] = warnings(node)
    assert warning.startswith(text)
    join(node, "c")
    assert warnings(node) == []
    end()
    node.apply(RemoveMember(request_id="", group="g", member="c"))
    assert warnings(node) == []


@pytest.mark.parametrize(
    ("heirs", "status", "nofailover", "warns"),
    [
        ("ab", {"lag_ms": 5001}, False, True),
        ("", {"lag_ms": 5001}, False, True),
        ("a", {"lag_ms": 5001, "can_sync": True}, False, True),
        ("ab", {"lag_ms": 5000}, False, False),
        ("ab", {}, False, False),
        ("a", {"lag_ms": 5001}, False, False),
        ("", {"lag_ms": 5001}, True, False),
    ],
)
def test_a_backlog_has_a_warning_if_the_standby_is_meant_to_take_over(
    node, heirs, status, nofailover, warns
):
    node.create("g")
    make_database(node, heirs=tuple(heirs))
    standby = types_pb2.Member(id="b", replication=status, nofailover=nofailover)
    found = group_warnings(node.state, node.state.groups["g"], [standby], 0)
    assert [one.member for one in found if one.code == "standby_behind"] == ["b"] * warns
