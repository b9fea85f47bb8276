"""Every group setting and member attribute, on every path to a grant, with three real replicas."""

from collections import Counter
from contextlib import suppress
from dataclasses import replace
from itertools import count

import pytest

from coord.core.commands import (
    DeleteGroup,
    Ending,
    Grant,
    Open,
    PutGroup,
    Release,
    RemoveMember,
    SetDrain,
    SetPause,
    SetPromotable,
    Transfer,
)
from coord.core.planning import requests
from coord.core.planning.explain import explain
from coord.core.planning.ranking import DEGRADED, FAILED, Report
from coord.core.spec import SLOTS_MAX
from coord.core.state import Cause, Failback, FailoverMode, GroupSpec, Opening, ZonePreference
from coord.errors import Conflict
from tests.support.node.replicas import Replicas


class Service:
    """One group. Its members send heartbeats to the leader, and release what they are asked for."""

    def __init__(self, replicas, name="g", **spec):
        self.replicas, self.name = replicas, name
        self.reports = {}
        """Of the members that are running."""
        self.releases = True
        self.numbers = count(1)
        self.do(PutGroup, name=name, spec=GroupSpec(release_timeout_ms=600, **spec))

    @property
    def leader(self):
        return self.replicas.settle()

    @property
    def state(self):
        return self.leader.replica.state

    @property
    def view(self):
        return self.leader.replica.leader.view(self.state)

    @property
    def group(self):
        return self.state.groups[self.name]

    @property
    def owners(self):
        return [slot.last_member if slot.owner else "" for slot in self.group.slots]

    def session(self, member):
        return self.state.session_of(self.name, member)

    def submit(self, command):
        return self.replicas.submit(
            self.leader, replace(command, request_id=str(next(self.numbers)))
        )

    def do(self, kind, **fields):
        if kind is not SetPromotable:
            fields["at_ms"] = self.replicas.clock.wall_ms()
        outcome = self.submit(kind(request_id="", **fields))
        assert not outcome.error, outcome.message

    def configure(self, **spec):
        spec = replace(self.group.spec, **spec)
        self.do(PutGroup, name=self.name, spec=spec, generation=self.group.generation)

    def join(self, member, progress=1000, health=0, **attributes):
        session = str(next(self.numbers)).encode()
        self.do(Open, opening=Opening(id=session, group=self.name, member=member, **attributes))
        self.reports[member] = Report(progress=progress, health=health)
        self.run(250)

    def report(self, member, **fields):
        self.reports[member] = replace(self.reports[member], **fields)

    def end(self, member, cause):
        self.do(Transfer, endings=(Ending(handle=self.session(member).handle, cause=cause),))

    def release(self, which=lambda slot: True):
        releases = tuple(
            Release(handle=slot.owner, slot=place, term=slot.term)
            for place, slot in enumerate(self.group.slots)
            if slot.owner and which(slot)
        )
        if releases:
            self.do(Transfer, releases=releases)

    def heartbeat(self):
        for member, report in self.reports.items():
            if session := self.session(member):
                self.replicas.heartbeat(self.leader, session.id, next(self.numbers), report)

    def run(self, duration_ms):
        for _ in range(0, duration_ms, 250):
            self.heartbeat()
            self.replicas.run(250)
            if self.releases and self.name in self.state.groups:
                self.release(lambda slot: slot.release)

    def restart_nodes(self):
        for node in self.replicas.nodes.values():
            node.crash()
        for node in self.replicas.nodes.values():
            node.start()
        for name in self.replicas.names:
            self.replicas.connect(name)
        self.replicas.settle()
        self.replicas.run(100)  # The leader decides before the members have found it.


# ---- the paths on which `a` loses its slots ----


def expiry(s):
    del s.reports["a"]


def witness(s):
    s.end("a", Cause.WITNESSED)


def close(s):
    s.end("a", Cause.CLOSED)


def release(s):
    s.release()


def leader_dies_too(s):
    expiry(s)
    s.leader.crash()


def all_nodes_restart(s):
    expiry(s)
    s.restart_nodes()


def vacant(s):
    s.configure(hold_ms=500)
    expiry(s)


def vacant_across_restart(s):
    close(s)
    s.restart_nodes()


def unhealthy(s):
    s.report("a", health=DEGRADED)


def timed_out_release(s):
    s.releases = False
    unhealthy(s)


def failback(s):
    s.configure(failback=Failback.WHEN_HEALTHY, failback_hold_ms=250)


def drain(s):
    s.do(SetDrain, group="g", member="a")


def zone_drain(s):
    s.do(SetDrain, place="zone:x")


def switchover(s, to=""):
    with suppress(Conflict):
        s.submit(requests.switchover(s.view, "g", 0, to, actor="ann"))


def named_switchover(s):
    switchover(s, "b")


def removal(s):
    s.do(RemoveMember, group="g", member="a")


LOSSES = [
    expiry,
    witness,
    close,
    release,
    leader_dies_too,
    all_nodes_restart,
    vacant,
    vacant_across_restart,
]
AUTOMATIC = [unhealthy, timed_out_release, failback]
ORDERED = [drain, zone_drain, switchover, named_switchover, removal]

# ---- what stands against `b`: group settings, its attributes, and a command ----

OBSTACLES = {
    "none": ({"max_lag": 10}, {"progress": 990}, None),
    "max_lag": ({"max_lag": 10}, {"progress": 989}, None),
    "no progress": ({"max_lag": 10}, {"progress": -1}, None),
    "failed": ({}, {"health": FAILED}, None),
    "nofailover": ({}, {"nofailover": True}, None),
    "drained": ({}, {}, lambda s: s.do(SetDrain, group="g", member="b")),
    "drained region": ({}, {"region": "r"}, lambda s: s.do(SetDrain, place="region:r")),
    "heirs": (
        {},
        {},
        lambda s: s.do(SetPromotable, group="g", slot=0, term=s.group.slots[0].term, heirs=("a",)),
    ),
    "manual": ({"failover": FailoverMode.MANUAL}, {}, None),
    "pause": ({}, {}, lambda s: s.do(SetPause, group="g", paused=True)),
    "max_failovers": ({"max_failovers": 1}, {}, None),
}
OVERRULED_BY_ORDERS = {"manual", "pause", "max_failovers"}


def pair(replicas, obstacle="none", **more):
    """Primary `a`, after one failover, and standby `b`."""
    spec, attributes, command = OBSTACLES[obstacle]
    s = Service(replicas, **more)
    s.join("first")
    s.end("first", Cause.WITNESSED)
    s.join("a", zone="x")
    s.configure(**spec)
    s.releases = False
    s.join("b", priority=1, **attributes)
    s.releases = True
    if command:
        command(s)
    return s


@pytest.mark.slow
@pytest.mark.parametrize("path", LOSSES + AUTOMATIC + ORDERED)
@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_every_setting_holds_on_every_path(replicas, obstacle, path):
    s = pair(replicas, obstacle)
    before, predicted = s.group.slots[0], explain(s.view, "g").successor
    path(s)
    s.run(2000)
    allowed = obstacle == "none" or (obstacle in OVERRULED_BY_ORDERS and path in ORDERED)
    assert any(t.moves[0].new == "b" for t in s.state.history["g"]) == allowed
    if path is expiry:
        assert s.owners == [predicted]
    if not allowed and path not in (*LOSSES, removal):
        assert s.group.slots[0] == before, "demoted for a successor that is refused"


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_every_setting_holds_for_rebalancing(replicas, obstacle):
    s = pair(replicas, obstacle, slots=4)
    s.run(1000)
    term = s.state.highest_term
    s.run(3000)
    assert s.owners.count("b") == (2 if obstacle == "none" else 0)
    assert s.state.highest_term == term


@pytest.mark.slow
@pytest.mark.parametrize("path", [*LOSSES, unhealthy, timed_out_release, drain, switchover])
@pytest.mark.parametrize(
    ("spec", "b", "c", "winner"),
    [
        ({"by_progress": True}, {"priority": 9, "progress": 5}, {}, "c"),
        ({}, {}, {"priority": 1}, "c"),
        ({"zone_preference": ZonePreference.SAME}, {"zone": "y"}, {"zone": "x"}, "c"),
        ({"start_grace_ms": 3000}, {}, {"priority": 9}, "b"),
    ],
    ids=["by_progress", "priority", "zone_preference", "start_grace"],
)
def test_every_preference_holds_on_every_path(replicas, path, spec, b, c, winner):
    s = Service(replicas, **spec)
    s.join("a", zone="x")
    s.join("b", **b)
    s.run(s.group.spec.start_grace_ms)
    s.join("c", **c)
    assert explain(s.view, "g").successor == winner
    path(s)
    s.run(2000)
    assert s.owners == [winner]


# ---- by_progress ----


def load(s, duration_ms, **behind):
    """Every member's progress grows by 1 in a millisecond, and is `behind` by that much."""
    for _ in range(0, duration_ms, 250):
        for member in s.reports:
            s.report(member, progress=10_000 + int(s.replicas.clock.ms) - behind.get(member, 0))
        s.run(250)


@pytest.mark.slow
@pytest.mark.parametrize(("lag", "owner"), [(300, "b"), (3000, "a")])
def test_under_load_a_failback_needs_only_a_standby_that_keeps_up(replicas, lag, owner):
    s = Service(replicas, by_progress=True, failback=Failback.WHEN_HEALTHY, failback_hold_ms=1000)
    s.join("a")
    s.join("c")
    s.join("b", priority=9)
    load(s, 6000, b=lag)
    assert s.owners == [owner]


@pytest.mark.slow
@pytest.mark.parametrize("path", [drain, switchover])
def test_under_load_a_planned_move_goes_to_the_furthest_standby(replicas, path):
    s = Service(replicas, by_progress=True)
    for member in "abc":
        s.join(member)
    load(s, 500, b=200, c=100)
    path(s)
    load(s, 1000, b=200, c=100)
    assert s.owners == ["c"]


@pytest.mark.slow
def test_changing_progress_does_not_rebalance_slots(replicas):
    s = Service(replicas, by_progress=True, slots=2)
    for member in "abc":
        s.join(member)
    s.run(1000)
    term = s.state.highest_term
    for last in "abc":
        load(s, 1500, **{last: 500})
        s.join(f"new-{last}", progress=0)  # Any event makes the leader look at the group.
    assert s.state.highest_term == term


@pytest.mark.parametrize(
    ("by_progress", "progress", "owner"), [(True, -1, "b"), (True, 5, ""), (False, 5, "b")]
)
def test_a_vacant_slot_waits_for_a_first_heartbeat_only_if_reported_progress_decides(
    replicas, by_progress, progress, owner
):
    s = Service(replicas, by_progress=by_progress)
    s.join("a", progress=progress)
    s.end("a", Cause.CLOSED)
    s.do(Open, opening=Opening(id=b"b", group="g", member="b"))
    replicas.run(300)
    assert s.owners == [owner]
    assert not any("progress" in one.reason for one in s.state.history["g"][-1].verdicts)


@pytest.mark.slow
def test_a_new_leader_does_not_assume_that_members_report_no_progress(replicas):
    s = Service(replicas, by_progress=True)
    s.join("a")
    s.reports.clear()
    s.restart_nodes()
    s.run(2000)
    for member, progress in (("behind", 10), ("current", 1000)):
        s.do(Open, opening=Opening(id=member.encode(), group="g", member=member))
        s.reports[member] = Report(progress=progress)
    s.run(500)
    assert s.owners == ["current"]


# ---- max_lag ----


def test_a_lagging_standby_is_promoted_when_it_has_caught_up(replicas):
    s = pair(replicas, "max_lag")
    close(s)
    s.run(1000)
    assert s.owners == [""]
    assert "lag 11 > 10" in explain(s.view, "g").proposal
    assert s.group.progress == 1000
    s.report("b", progress=995)
    s.run(250)
    assert s.owners == ["b"]


def test_progress_that_arrives_together_with_the_close_counts(replicas):
    s = pair(replicas)
    s.report("a", progress=5000)
    s.heartbeat()
    vacant_across_restart(s)
    s.run(1000)
    assert s.owners == [""]


@pytest.mark.parametrize("resume", [False, True])
@pytest.mark.parametrize(("progress", "owner"), [(1000, "a"), (-1, "a"), (0, "")])
def test_the_last_owner_returns_unless_it_has_lost_its_data(replicas, resume, progress, owner):
    s = pair(replicas, "max_lag", resume=resume)
    s.join("a", resume=s.session("a").id)
    witness(s)
    replicas.run(100)
    s.report("a", progress=progress)
    s.run(500)
    assert s.owners == [owner]


def test_after_a_forced_failover_lag_is_measured_against_the_new_primary(replicas):
    s = pair(replicas, "max_lag")
    close(s)
    s.submit(requests.failover(s.view, "g", 0, "b", now=False)[0])
    s.join("c", progress=980)
    s.end("b", Cause.CLOSED)
    assert s.owners == ["c"]


def test_a_successor_that_falls_behind_at_each_release_causes_few_demotions(replicas):
    s = pair(replicas)
    term = s.state.highest_term
    timed_out_release(s)
    for _ in range(20):
        s.report("b", progress=1000)
        s.run(250)
        s.report("b", progress=5)
        s.heartbeat()
        s.release(lambda slot: slot.release)
    assert s.owners == ["a"]
    assert s.state.highest_term - term == 2


@pytest.mark.parametrize("path", [unhealthy, drain])
def test_a_primary_is_not_demoted_for_a_silent_standby(replicas, path):
    s = pair(replicas, lease_ms=5000)
    report = s.reports.pop("b")
    s.run(3500)
    path(s)
    s.run(500)
    assert s.owners == ["a"]
    s.reports["b"] = report
    s.run(750)
    assert s.owners == ["b"]


@pytest.mark.parametrize(("path", "slots"), [(unhealthy, 1), (drain, 1), (unhealthy, 4)])
def test_a_primary_is_not_demoted_before_a_new_standby_has_reported(replicas, path, slots):
    s = Service(replicas, slots=slots)
    s.join("a")
    path(s)
    s.run(250)
    before = s.group.slots
    s.do(Open, opening=Opening(id=b"b", group="g", member="b"))
    replicas.run(50)
    s.reports["b"] = Report(health=FAILED)
    s.run(500)
    assert s.group.slots == before


# ---- hold, resume, failback_hold, manual mode ----


def test_hold_follows_a_timed_out_release_and_the_target_is_kept(replicas):
    s = pair(replicas, "manual", hold_ms=2000)
    s.join("c")
    s.releases = False
    switchover(s, "c")
    s.run(3000)
    assert s.owners == [""]
    with pytest.raises(Conflict, match="--now"):
        requests.failover(s.view, "g", 0, "b", now=False)
    s.run(1000)
    assert s.owners == ["c"]


@pytest.mark.parametrize("spec", [{"hold_ms": 500}, {"max_lag": 10}])
def test_resume_holds_when_the_grant_is_delayed(replicas, spec):
    s = Service(replicas, resume=True, **spec)
    s.join("a")
    s.join("b", priority=9)
    s.join("a", resume=s.session("a").id)
    report = s.reports.pop("a")
    s.run(1000)
    s.reports["a"] = report
    s.run(1000)
    assert s.owners == ["a"]


def test_a_manual_failover_waits_for_the_hold_regardless_of_the_wall_clock(replicas):
    s = pair(replicas, "manual", hold_ms=2000)
    expiry(s)
    s.run(1500)
    with pytest.raises(Conflict, match="hold"):
        requests.failover(replace(s.view, wall_ms=s.view.wall_ms + 60_000), "g", 0, "b", now=False)
    s.run(2000)
    s.submit(requests.failover(s.view, "g", 0, "b", now=False)[0])
    assert s.owners == ["b"]


def test_resume_does_not_undo_a_switchover(replicas):
    s = pair(replicas, resume=True)
    s.join("a", resume=s.session("a").id)
    named_switchover(s)
    witness(s)
    assert s.owners == ["b"]


def test_failback_hold_counts_for_each_member(replicas):
    s = pair(replicas, failback=Failback.WHEN_HEALTHY, failback_hold_ms=2000)
    s.run(1000)
    s.join("c", priority=5)
    s.run(1250)
    assert s.owners != ["c"]
    s.run(1000)
    assert s.owners == ["c"]


def test_a_manual_group_takes_no_substitute_for_the_named_member(replicas):
    s = pair(replicas, "manual")
    s.join("c")
    named_switchover(s)
    s.end("b", Cause.CLOSED)
    s.run(500)
    assert s.owners == ["a"]


def test_a_paused_group_returns_only_a_members_own_slots(replicas):
    s = pair(replicas, slots=2)
    s.run(500)
    s.do(SetPause, group="g", paused=True)
    close(s)
    s.end("b", Cause.CLOSED)
    s.join("a")
    assert s.owners == ["a", ""]


# ---- capacity, max_moves ----


def full_pair(replicas):
    s = Service(replicas, slots=2)
    s.join("a", capacity=1, zone="x")
    s.join("b", capacity=1)
    return s


def forced_failover(s):
    with pytest.raises(Conflict, match="capacity"):
        requests.failover(s.view, "g", 0, "b", now=True)


@pytest.mark.slow
@pytest.mark.parametrize("path", [*LOSSES, *AUTOMATIC, *ORDERED, forced_failover])
def test_capacity_holds_on_every_path(replicas, path):
    s = full_pair(replicas)
    before = s.group.slots
    path(s)
    s.run(2000)
    assert s.owners.count("b") == 1
    if path not in (*LOSSES, removal):
        assert s.group.slots == before


def test_concurrent_switchovers_do_not_exceed_a_members_capacity(replicas):
    s = full_pair(replicas)
    s.join("c", capacity=1)
    commands = [requests.switchover(s.view, "g", slot, "c") for slot in (0, 1)]
    assert [s.submit(command).error for command in commands] == ["", "Conflict"]


def test_concurrent_failovers_do_not_exceed_a_members_capacity(replicas):
    s = full_pair(replicas)
    s.join("c", capacity=1)
    for command, _ in [requests.failover(s.view, "g", slot, "c", now=True) for slot in (0, 1)]:
        s.submit(command)
    assert s.owners == ["c", ""]


def test_a_forced_member_gets_only_the_slot_that_was_named(replicas):
    s = pair(replicas, "max_lag", slots=3)
    s.submit(requests.failover(s.view, "g", 0, "b", now=False)[0])
    witness(s)
    assert s.owners == ["b", "", ""]


@pytest.mark.parametrize("path", [drain, removal])
def test_max_moves_bounds_drains_and_removals(replicas, path):
    s = pair(replicas, "manual", slots=6, max_moves=2)
    path(s)
    s.run(1000)
    assert s.owners == ["b"] * 6
    assert [t.move_count for t in s.state.history["g"][-3:]] == [2, 2, 2]


# ---- size ----


@pytest.mark.slow
def test_the_largest_group_fails_over_and_is_deleted(monkeypatch):
    monkeypatch.setattr("coord.core.invariants.check", lambda state: [])  # Too slow for each step.
    s = Service(Replicas(1), name="g" * 128, slots=SLOTS_MAX, max_failovers=1)
    s.releases = False
    s.configure(release_timeout_ms=60_000)
    s.join("a")
    s.join("b")
    expiry(s)
    s.run(1250)
    assert Counter(s.owners) == {"b": SLOTS_MAX}
    s.join("c")
    s.submit(requests.failover(s.view, s.name, 0, "c", now=True)[0])
    s.run(250)
    assert Counter(s.owners) == {"c": SLOTS_MAX}
    s.do(DeleteGroup, name=s.name)
    s.release()
    s.run(1500)
    assert s.name not in s.state.groups


@pytest.mark.slow
def test_explaining_a_large_group_does_not_plan_every_slot(replicas, monkeypatch):
    s = Service(replicas, slots=1000)
    s.join("a")
    s.join("b", capacity=300)
    s.run(2000)
    s.releases = False
    s.join("c", capacity=250)
    planned = []
    monkeypatch.setattr(
        "coord.core.planning.assignment.Grant", lambda **g: planned.append(g) or Grant(**g)
    )
    explanation = explain(s.view, "g", "lose a")
    assert explanation.successor == "c"
    assert any(
        line.startswith("450 of its slots would have no owner") for line in explanation.summary
    )
    assert len(planned) <= 100
