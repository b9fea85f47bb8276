"""How the leader judges a standby by the reports of members and routers."""

from dataclasses import replace
from functools import partial

import pytest

from coord.api.v1.types_pb2 import Diagnostics
from coord.core.planning import requests
from coord.core.planning.router_reports import RouterReports
from coord.core.replication import Replication, ReplicationState
from coord.core.state import Router
from coord.errors import Conflict
from coord.node.leader.member_reports import MemberReports
from coord.store.v1 import peer_pb2
from coord.wire.diagnostics import bounded, quorum_setting
from tests.support.core.harness import Harness


class Database(Harness):
    """The primary is a, and b is its preferred successor."""

    def __init__(self, **settings):
        self.members, self.routers, self.compared = MemberReports(), RouterReports(), settings
        super().__init__()
        self.create(by_progress=True)
        self.join("a")
        self.run_planner()
        self.join("b", priority=9, address="b:1")
        self.join("c")
        self.change(data="1")
        for member in "abc":
            self.tell(member, "abc")

    @property
    def view(self):
        succession = partial(self.members.succession, self.state, self.routers, self.leases)
        return replace(super().view, succession=succession)

    def change(self, **fields):
        self.state.groups[self.group] = group = replace(self.state.groups[self.group], **fields)
        return group

    def tell(self, member, reached, unreachable="", **fields):
        seen = {"reached": [*reached], "unreachable": [*unreachable]}
        found = bounded(Diagnostics(reachability=seen, settings=self.compared, **fields))
        report = peer_pb2.Report(diagnostics=found.SerializeToString())
        self.members.record_diagnostics(self.session(member).handle, self.group, report)

    def obstacle(self, member="b"):
        return self.view.succession(self.session(member).handle).obstacle


@pytest.mark.parametrize("observers", ["a", "c", "ac"])
def test_a_standby_that_a_member_cannot_reach_gets_no_planned_move(observers):
    db = Database()
    for member in observers:
        db.tell(member, "ac", "b")
    with pytest.raises(Conflict, match=f"{', '.join(observers)} cannot connect to it at b:1"):
        requests.switchover(db.view, db.group, 0, "b")
    assert requests.switchover(db.view, db.group, 0, "").asked[0].to == "c"


def test_a_fault_that_the_primary_shares_is_no_obstacle():
    db = Database()
    db.tell("c", "c", "b")
    assert not db.obstacle()
    db.tell("a", "a", "bc", refusal="full")
    db.tell("b", "b")
    assert not any(map(db.obstacle, "abc"))


def test_the_evidence_of_a_silent_member_does_not_count():
    db = Database()
    db.tell("c", "ac", "b")
    db.advance_ms(800, alive="ab")
    assert db.session("c")
    assert not db.obstacle()


def test_a_router_counts_while_it_reports_and_reaches_the_primary():
    db = Database()
    report = db.routers.of(db.change(routers=(Router(id="r"),)), db.leases.now_ms)["r"]
    report.unreachable = ("b",)
    assert not db.obstacle()
    report.reached = ("a",)
    assert "router r cannot connect" in db.obstacle()
    report.heard_ms -= 5000
    assert not db.obstacle()


@pytest.mark.parametrize(
    ("settings", "ahead", "lag_ms", "alive", "successor"),
    [
        ({}, 0, 0, "bc", "c"),
        ({}, 1, 0, "bc", "b"),
        ({"synchronous": "strict"}, 1, 0, "bc", "c"),
        # As agents of 0.5.0 send it.
        ({"synchronous": "on", "synchronous_quorum": "not set"}, 1, 0, "bc", "c"),
        ({"synchronous": "on", **quorum_setting(0)}, 1, 0, "bc", "c"),
        ({"synchronous": "on", **quorum_setting(1)}, 1, 0, "bc", "b"),
        ({"synchronous": "on"}, 1, 0, "bc", "b"),
        ({"synchronous": "off", "synchronous_quorum": "not set"}, 1, 0, "bc", "b"),
        ({"synchronous": "strict"}, 1, 60_000, "bc", "b"),
        ({"synchronous": "strict"}, 0, 0, "b", "b"),
    ],
)
@pytest.mark.parametrize("refusal", ["", "full"])
def test_a_failover_avoids_it_unless_it_is_needed(
    settings, ahead, lag_ms, alive, successor, refusal
):
    db = Database(**settings)
    db.tell("b", "abc", refusal=refusal)
    db.tell("c", "ac", "" if refusal else "b")
    db.report("b", progress=5 + ahead)
    db.report(
        "c", progress=5, replication=Replication(state=ReplicationState.STREAMING, lag_ms=lag_ms)
    )
    db.advance_ms(1100, alive=alive)
    assert db.primary() == successor
