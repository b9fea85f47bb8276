"""A slot's state follows what its owner reports, and one that does not serve in time moves on."""

from dataclasses import replace

import pytest

from coord.core import commands as c
from coord.core.events import ServingChanged, SlotsChanged, TakenOver
from coord.core.fsm.restore import restore_state
from coord.core.fsm.serving import PASSED_OVER_MAX_MS, PASSED_OVER_MIN_MS
from coord.core.levels import SERVING_LEVEL
from coord.core.planning.explain import explain
from coord.core.planning.moves import FORCED_MS
from coord.core.planning.not_serving import DEFAULT_TIMEOUT_MS, serve_timeout_ms
from coord.core.planning.ranking import DEGRADED, FAILED
from coord.core.planning.requests import failover, may_yet_object
from coord.core.replication import Replication, ReplicationState
from coord.core.serving import slot_state
from coord.core.slo import summarize_delays
from coord.core.state import Cause, Failback, FailoverMode, Group
from coord.wire.api import group_to_proto, transition_to_proto
from coord.wire.states import decode_state, encode_state
from tests.support.core.harness import Harness, set_promotable

TIMEOUT_MS = 2000


class Cluster(Harness):
    """The first member has been granted the slots, and has not begun to serve."""

    def __init__(self, members="ab", *, level=SERVING_LEVEL, reports_serving=True, **spec):
        super().__init__()
        self.names = members
        self.apply(c.RaiseLevel(level=level))
        self.create(**spec)
        for name in members:
            self.join(name, reports_serving=reports_serving, priority=int(name == "a"))
            self.run_planner()

    @property
    def slots(self):
        return self.state.groups[self.group].slots

    @property
    def history(self):
        return self.state.history[self.group]

    def shown(self, index=0):
        slot = group_to_proto(self.state, self.state.groups[self.group]).slots[index]
        return slot.state, slot.state_detail

    def serve(self, *indexes, delay_ms=10):
        taken = [
            c.Taken(handle=self.slots[i].owner, slot=i, term=self.term(i), delay_ms=delay_ms)
            for i in indexes or [0]
        ]
        return self.apply(c.Renew(taken=tuple(taken)))

    def say(self, member, reason):
        handle, at_ms = self.session(member).handle, self.view.wall_ms
        report = c.Serving(handle=handle, not_serving=reason, at_ms=at_ms)
        return self.apply(c.Renew(serving=(report,)))

    def wait(self, ms):
        self.advance_ms(ms, self.names)

    def obey(self):
        """The owners release what they were asked to."""
        for index, slot in enumerate(self.slots):
            if slot.release:
                self.release(slot.last_member, index)
        self.run_planner()


# ---- states ----


def test_a_slot_starts_serves_fails_and_serves_again():
    cluster = Cluster()
    assert cluster.shown() == ("starting", "")
    cluster.say("a", "replaying")
    assert cluster.shown() == ("starting", "replaying")
    cluster.say("a", "")
    events = cluster.serve()
    assert cluster.shown() == ("serving", "")
    assert {ServingChanged, TakenOver} <= set(map(type, events))
    events += cluster.say("a", "disk full")
    assert cluster.shown() == ("failing", "disk full")
    cluster.say("a", "")
    assert cluster.shown() == ("serving", "")
    assert SlotsChanged not in map(type, events)  # It would send every member its roles.


@pytest.mark.parametrize("options", [{"reports_serving": False}, {"level": SERVING_LEVEL - 1}])
def test_a_session_that_does_not_report_serves_from_the_grant(options):
    cluster = Cluster(**options)
    cluster.apply(c.RaiseLevel(level=SERVING_LEVEL))
    assert cluster.shown() == ("serving", "")
    declared = c.Serving(handle=cluster.session("b").handle, reports_serving=True)
    cluster.apply(c.Renew(serving=(declared,)))
    cluster.release("a")
    assert (cluster.primary(), cluster.shown()) == ("b", ("starting", ""))


@pytest.mark.parametrize("wrong", [{"handle": 2}, {"term": 9}, {"slot": 5}, {"slot": -1}])
def test_only_the_owner_ends_the_start_and_only_under_its_term(wrong):
    cluster = Cluster()
    taken = c.Taken(handle=1, slot=0, term=1, delay_ms=1)
    cluster.apply(c.Renew(taken=(replace(taken, **wrong),)))
    assert cluster.shown()[0] == "starting"


def test_the_history_agrees_that_a_session_serves_from_the_grant():
    cluster = Cluster(reports_serving=False)
    cluster.release("a")
    assert cluster.shown() == ("serving", "")
    assert transition_to_proto(cluster.history[-1]).successor_state == "served"
    assert summarize_delays(cluster.history, objective_ms=5000).failovers == 1


def test_only_an_owner_that_serves_is_draining():
    cluster = Cluster()
    asked = c.AskedRelease(group=cluster.group, slot=0, term=1, to="b")
    cluster.apply(c.AskRelease(asked=(asked,)))
    states = [cluster.shown()[0]]
    for step in (cluster.serve, lambda: cluster.say("a", "stuck")):
        step()
        states.append(cluster.shown()[0])
    assert states == ["starting", "draining", "failing"]
    assert cluster.slots[0].release.to == "b"


def test_the_state_is_in_a_snapshot_and_ends_with_a_restore():
    cluster = Cluster()
    cluster.say("a", "replaying")
    loaded = decode_state(encode_state(cluster.state))
    assert loaded == cluster.state
    (slot,) = restore_state(loaded, "new", 5).groups[cluster.group].slots
    assert (slot_state(slot).value, slot.starting, slot.not_serving) == ("vacant", 0, False)


def test_a_large_group_gives_each_owners_detail_once_and_ends_its_transition_once():
    cluster = Cluster("a", slots=100)
    cluster.say("a", "loading")
    assert [cluster.shown(index)[1] for index in (0, 1)] == ["loading", ""]
    events = cluster.serve(*range(99), delay_ms=5)
    assert transition_to_proto(cluster.history[-1]).successor_state == "starting"
    events += cluster.serve(99, delay_ms=700) + cluster.serve(0, delay_ms=900)
    assert [e.transition.acknowledged_ms for e in events if isinstance(e, TakenOver)] == [700]


# ---- an owner that does not serve ----


@pytest.mark.parametrize("serves", [True, False])
def test_a_failover_to_a_starting_database_waits_until_it_serves_or_objects(serves):
    cluster = Cluster()
    set_promotable(cluster, "a", "b")
    assert [may_yet_object(cluster.view, cluster.group, one) for one in "ab"] == [True, False]
    cluster.serve() if serves else cluster.report("a", health=FAILED)
    assert not may_yet_object(cluster.view, cluster.group, "a")


def test_a_forced_database_has_time_to_drop_the_objection_that_was_overruled():
    cluster = Cluster()
    set_promotable(cluster, "a", "b")
    cluster.report("b", health=FAILED, detail="c may have newer commits")
    cluster.apply(failover(cluster.view, cluster.group, 0, "b", now=False)[0])
    cluster.obey()
    cluster.wait(FORCED_MS - 1000)
    assert (cluster.primary(), cluster.slots[0].release) == ("b", None)
    cluster.wait(2000)
    assert cluster.slots[0].release.to == "a"


def test_an_owner_that_does_not_serve_in_time_is_asked_to_release():
    cluster = Cluster(serve_timeout_ms=TIMEOUT_MS)
    cluster.say("a", "no licence")
    cluster.wait(TIMEOUT_MS - 50)
    assert cluster.slots[0].release is None
    assert "does not serve for 2000 ms is replaced" in explain(cluster.view, "payments").summary[1]
    cluster.wait(50)
    assert cluster.primary() == "a"
    cluster.obey()
    assert (cluster.primary(), cluster.history[-1].cause) == ("b", Cause.UNHEALTHY)
    assert cluster.history[-1].evidence == "a did not begin to serve within 2000 ms: no licence"


@pytest.mark.parametrize("recovers", [False, True])
def test_an_owner_that_stays_failing_is_asked_to_release(recovers):
    cluster = Cluster(serve_timeout_ms=TIMEOUT_MS)
    cluster.serve()
    cluster.wait(2 * TIMEOUT_MS)
    cluster.say("a", "restarting")
    cluster.wait(TIMEOUT_MS - 100)
    cluster.say("a", "" if recovers else "still restarting")
    cluster.say("a", "restarting again")
    cluster.wait(200)
    assert (cluster.slots[0].release is None) == recovers


@pytest.mark.parametrize(
    "obstacle",
    [
        lambda cluster: cluster.apply(c.SetPause(request_id="p", group="payments", paused=True)),
        lambda cluster: cluster.report("b", health=FAILED),
        lambda cluster: cluster.report("b", health=DEGRADED),
        lambda cluster: set_promotable(cluster, "a"),
        # A database in crash recovery does not know its position, and may have the most commits.
        lambda cluster: (set_promotable(cluster), cluster.report("b", progress=5)),
        lambda cluster: (cluster.report("a", progress=6), cluster.report("b", progress=5)),
        lambda cluster: (
            set_promotable(cluster, "a", "b"),
            cluster.report(
                "b", replication=Replication(state=ReplicationState.STREAMING, lag_ms=60_000)
            ),
        ),
    ],
    ids=["paused", "failed", "degraded", "no heir", "unknown position", "behind", "backlog"],
)
def test_the_slot_stays_unless_another_member_can_serve_with_all_the_data(obstacle):
    cluster = Cluster(serve_timeout_ms=TIMEOUT_MS)
    obstacle(cluster)
    cluster.wait(2 * TIMEOUT_MS)
    assert cluster.slots[0].release is None


def test_the_slot_stays_in_manual_mode_and_at_the_limit_of_failovers():
    manual = Cluster(serve_timeout_ms=TIMEOUT_MS, failover=FailoverMode.MANUAL)
    limited = Cluster("abc", serve_timeout_ms=TIMEOUT_MS, max_failovers=1)
    for cluster in (manual, limited) * 3:
        cluster.wait(TIMEOUT_MS + 100)
        cluster.obey()
    assert (manual.term(), limited.term()) == (1, 2)


def test_a_database_moves_to_an_heir_while_starting_but_not_while_it_waits_for_a_standby():
    starting, failing = (Cluster(serve_timeout_ms=TIMEOUT_MS) for _ in range(2))
    failing.serve()
    for cluster in (starting, failing):
        set_promotable(cluster, "a", "b")
        cluster.say("a", "waiting")
        cluster.wait(TIMEOUT_MS + 100)
        cluster.obey()
    assert (starting.primary(), failing.primary()) == ("b", "a")


@pytest.mark.parametrize(("lost", "successor"), [("", "c"), ("c", "d"), ("cd", "a")])
def test_a_failing_owner_is_not_replaced_by_a_member_that_lacks_its_data(lost, successor):
    cluster = Cluster("abcd", serve_timeout_ms=TIMEOUT_MS)
    cluster.serve()
    for name in cluster.names:
        cluster.report(name, progress=5 if name == "b" else 9)
    cluster.say("a", "restarting")
    cluster.wait(TIMEOUT_MS + 100)
    for name in lost:
        cluster.report(name, health=FAILED)
    cluster.release("a")
    assert cluster.primary() == successor


def test_an_owner_that_was_asked_to_leave_for_its_health_yields_to_a_member_that_lags():
    cluster = Cluster()
    cluster.serve()
    cluster.report("a", progress=9, health=FAILED)
    cluster.report("b", progress=5)
    cluster.wait(300)
    assert cluster.slots[0].release.cause == Cause.UNHEALTHY
    cluster.report("a", progress=9, health=DEGRADED)
    cluster.release("a")
    assert cluster.primary() == "b"


def test_a_long_outage_of_all_members_does_not_pass_them_over_for_long():
    cluster = Cluster()
    for pause_ms in [1000] * 30 + [PASSED_OVER_MAX_MS] * 30:
        cluster.release(cluster.primary())
        assert cluster.state.members[cluster.group]["a"].passed_over_ms <= (
            PASSED_OVER_MIN_MS if pause_ms == 1000 else 2 * PASSED_OVER_MAX_MS
        )
        cluster.clock_ms += pause_ms


def test_a_drain_in_manual_mode_goes_to_another_member_if_its_target_fails():
    cluster = Cluster("abc", failover=FailoverMode.MANUAL)
    cluster.apply(c.SetDrain(request_id="d", group=cluster.group, member="a", reason="repair"))
    asked = c.AskedRelease(group=cluster.group, slot=0, term=1, to="b")
    cluster.apply(c.AskRelease(asked=(asked,), cause=Cause.DRAINED))
    cluster.report("b", health=FAILED)
    cluster.release("a")
    assert cluster.primary() == "c"


def test_the_default_limit_is_far_above_the_slowest_start():
    cluster = Cluster()
    assert serve_timeout_ms(cluster.state.groups[cluster.group]) is None
    cluster.serve(delay_ms=DEFAULT_TIMEOUT_MS)
    cluster.release("a")
    cluster.serve(delay_ms=5)
    assert serve_timeout_ms(cluster.state.groups[cluster.group]) == 10 * DEFAULT_TIMEOUT_MS
    assert serve_timeout_ms(Group(name="g", slowest_start_ms=5)) == DEFAULT_TIMEOUT_MS


def test_the_start_that_may_have_restored_a_database_does_not_raise_the_limit():
    cluster = Cluster()
    set_promotable(cluster, "a", "b")
    cluster.serve(delay_ms=12 * DEFAULT_TIMEOUT_MS)
    assert serve_timeout_ms(cluster.state.groups[cluster.group]) == DEFAULT_TIMEOUT_MS
    cluster.release("a")
    cluster.serve(delay_ms=DEFAULT_TIMEOUT_MS)
    assert serve_timeout_ms(cluster.state.groups[cluster.group]) == 10 * DEFAULT_TIMEOUT_MS


def test_members_that_all_start_slowly_get_ever_more_time():
    cluster = Cluster(serve_timeout_ms=TIMEOUT_MS)
    while cluster.view.age_ms(cluster.slots[0].granted_at_ms) < 15 * TIMEOUT_MS:
        assert cluster.term() < 8
        cluster.wait(500)
        cluster.obey()


def test_members_that_give_the_slot_back_do_not_keep_it_from_a_third():
    cluster = Cluster("abc")
    cluster.release("a")
    cluster.report("b", not_serving="no licence")
    cluster.release("b")
    assert cluster.primary() == "c"
    assert cluster.history[-1].evidence == "the owner released the slot: no licence"
    assert "did not begin to serve" in cluster.history[-1].verdicts[-1].reason


def test_failback_waits_for_a_member_that_did_not_serve():
    cluster = Cluster(failback=Failback.WHEN_HEALTHY, failback_hold_ms=100)
    cluster.release("a")
    cluster.serve()
    cluster.wait(9000)
    assert cluster.slots[0].release is None
    cluster.wait(2500)
    cluster.obey()
    cluster.serve()
    assert (cluster.primary(), cluster.state.members[cluster.group]["a"].passed_over_ms) == ("a", 0)


def test_in_an_active_active_group_the_slots_move_and_are_not_rebalanced_back():
    cluster = Cluster(slots=4, serve_timeout_ms=TIMEOUT_MS)
    for _ in range(8):
        cluster.obey()
        cluster.serve(*(index for index in range(4) if cluster.primary(index) == "b"))
        cluster.wait(1000)
    assert [slot_state(slot).value for slot in cluster.slots] == ["serving"] * 4
    assert cluster.owners() == ["b"] * 4


def test_a_failover_whose_successor_never_served_is_not_fast_and_nor_is_the_next():
    cluster = Cluster("abc")
    cluster.serve()
    cluster.release("a")
    cluster.wait(3000)
    cluster.release("b")
    cluster.serve(delay_ms=10)
    lost, served = map(transition_to_proto, cluster.history[-2:])
    assert (lost.successor_state, lost.total.ToMilliseconds()) == ("never_served", 3000)
    assert (served.successor_state, served.total.ToMilliseconds()) == ("served", 3010)
    stats = summarize_delays(cluster.history, objective_ms=5000)
    assert (stats.failovers, stats.within_objective) == (2, 1)


def test_a_start_goes_on_if_the_slot_returns_to_the_same_session():
    cluster = Cluster("a")
    cluster.wait(3000)
    cluster.release("a")
    cluster.serve(delay_ms=10)
    (transition,) = map(transition_to_proto, cluster.history)
    assert (transition.successor_state, transition.total.ToMilliseconds()) == ("served", 3010)


def test_a_drain_moves_the_next_group_when_the_successor_serves():
    cluster = Cluster("")
    cluster.create("other")
    for group in (cluster.group, "other"):
        for name in "ab":
            cluster.join(name, group=group, zone=name, reports_serving=True)
            cluster.run_planner()
    cluster.apply(c.SetDrain(request_id="d", place="zone:a", reason="power"))
    cluster.run_planner()
    cluster.obey()
    for _ in range(10):
        cluster.apply(c.Renew(handles=(1, 2, 3, 4), sequences=(1,) * 4))
        cluster.wait(500)
    assert (cluster.primary(), cluster.state.groups["other"].slots[0].release) == ("b", None)
    cluster.serve()
    cluster.run_planner()
    assert cluster.state.groups["other"].slots[0].release
