"""The coordinator's rules for failsafe mode: the state machine and the planner."""

from dataclasses import replace

import pytest

from coord.core import failsafe, invariants
from coord.core.commands import DeleteGroup, EndFailsafeWait, Grant, RemoveMember, Transfer
from coord.core.fsm.old_authority import judge
from coord.core.fsm.restore import restore_state
from coord.core.planning import requests
from coord.core.state import Cause
from coord.errors import Conflict
from coord.wire.states import decode_state, encode_state
from tests.support.core.failsafe import (
    EXPIRY_MS,
    acknowledge,
    change,
    end,
    record,
    register,
    report,
)

LIMIT_MS = 10_000


def successors(cluster):
    return sorted(entry.member for entry in record(cluster).successors)


def why_ineligible(cluster, member):
    return failsafe.why_ineligible(cluster.state, cluster.session(member))


@pytest.fixture
def group(cluster):
    """Primary `a` and the confirmed successor `b`."""
    cluster.create(failsafe_ms=LIMIT_MS)
    register(cluster, "a")
    register(cluster, "b")
    acknowledge(cluster)
    assert cluster.primary() == "a"
    return cluster


@pytest.fixture
def abandoned(group):
    """Both sessions have expired, so `a` may still be running."""
    group.advance_ms(EXPIRY_MS, alive=["a"])
    group.advance_ms(900)
    assert (group.state.sessions, record(group).former_term) == ({}, 1)
    return group


# ---- who may be granted the slot ----


def test_a_member_is_granted_the_slot_only_after_it_has_registered(cluster):
    cluster.create(failsafe_ms=LIMIT_MS)
    cluster.join("a")
    cluster.run_planner()
    assert cluster.primary() == ""
    report(cluster, "a")
    assert cluster.primary() == "a"


def test_an_ordinary_failover_happens_in_the_entry_that_ends_the_session(group):
    group.advance_ms(EXPIRY_MS, alive=["b"])
    (move,) = group.state.history[group.group][-1].moves
    assert (move.old, move.new) == ("a", "b")
    assert (record(group).former_term, record(group).former_promise_ms) == (1, 1010)


def test_a_new_successor_is_eligible_once_the_owner_has_acknowledged_it(group):
    earlier = record(group).version
    register(group, "c")
    report(group, "b", acknowledged=record(group).version)
    report(group, "a", acknowledged=earlier)
    report(group, "a", acknowledged=record(group).version + 1)
    assert "yet to acknowledge" in why_ineligible(group, "c")
    acknowledge(group)
    assert why_ineligible(group, "c") == ""


def test_a_new_owner_confirms_nobody_while_the_former_primary_may_be_running(group):
    group.advance_ms(EXPIRY_MS, alive=["b"])
    register(group, "c")
    acknowledge(group)
    assert "a may still be running" in why_ineligible(group, "c")


def test_a_forced_grant_cannot_override_the_rule(abandoned):
    register(abandoned, "c")
    with pytest.raises(Conflict, match="--to c --now"):
        requests.failover(abandoned.view, abandoned.group, 0, "c", now=False)
    to = abandoned.session("c").handle
    grant = Grant(group=abandoned.group, slot=0, judged_term=1, judged_owner=0, to=to, forced=True)
    abandoned.apply(Transfer(grants=(grant,)))
    assert abandoned.primary() == ""


def test_failover_now_ends_the_wait_but_needs_a_registered_member(abandoned):
    abandoned.join("c")
    with pytest.raises(Conflict, match="has not registered"):
        requests.failover(abandoned.view, abandoned.group, 0, "c", now=True)
    report(abandoned, "c")
    command, losses = requests.failover(abandoned.view, abandoned.group, 0, "c", now=True)
    abandoned.apply(command)
    assert (abandoned.primary(), record(abandoned).former_term) == ("c", 0)
    assert "still running continues" in losses[-1]


def test_a_switchover_to_an_unconfirmed_member_is_refused(group):
    register(group, "c")
    with pytest.raises(Conflict, match="yet to acknowledge"):
        requests.switchover(group.view, group.group, 0, "c")


def test_a_restarted_process_is_still_confirmed_after_it_has_registered_again(abandoned):
    abandoned.join("b")
    abandoned.run_planner()
    assert abandoned.primary() == ""
    report(abandoned, "b")
    assert abandoned.primary() == "b"


def test_a_new_incarnation_waits_for_the_limit(abandoned):
    register(abandoned, "b", "rebooted")
    abandoned.advance_ms(LIMIT_MS - 100, alive=["b"])
    assert abandoned.primary() == ""
    abandoned.advance_ms(300, alive=["b"])
    assert abandoned.primary() == "b"


def test_a_leader_that_has_restarted_waits_for_the_whole_limit_again(abandoned):
    abandoned.advance_ms(LIMIT_MS - 1000)
    abandoned.planner.former_waits.since_ms.clear()
    abandoned.restart_planner()
    abandoned.advance_ms(LIMIT_MS)
    assert record(abandoned).former_term == 1
    abandoned.advance_ms(200)
    assert record(abandoned).former_term == 0


def test_the_wait_starts_again_for_a_second_former_primary(group):
    group.advance_ms(LIMIT_MS // 2, alive=["b"])
    group.advance_ms(EXPIRY_MS)
    group.apply(EndFailsafeWait(group=group.group, term=1))
    group.advance_ms(LIMIT_MS - 1000)
    assert (record(group).former_term, record(group).former_member) == (2, "")
    group.advance_ms(1_200)
    assert record(group).former_term == 0


def test_a_shorter_lease_or_less_drift_does_not_shorten_the_waits_for_a_former_primary(group):
    group.advance_ms(EXPIRY_MS, alive=["b"])
    before = record(group)
    owner = replace(group.session("b"), ttl_ms=500, drift_ppm=1)
    after = failsafe.owner_expired(before, owner, 2)
    assert (after.former_term, after.former_wait_ms, after.former_promise_ms) == (2, 10_100, 1010)
    group.state.settings = replace(group.state.settings, drift_ppm=1)
    group.state.sessions.clear()
    assert judge(group.state).failsafe_ms == {group.group: 10_100}


def test_hold_counts_from_when_the_former_primary_has_stopped(group):
    change(group, hold_ms=500)
    group.advance_ms(3_000, alive=["b"])
    assert group.primary() == ""
    with pytest.raises(Conflict, match="hold"):
        requests.failover(group.view, group.group, 0, "b", now=False)
    report(group, "b", lowest_term=2)
    group.advance_ms(400, alive=["b"])
    assert group.primary() == ""
    group.advance_ms(200, alive=["b"])
    assert group.primary() == "b"


# ---- the former primary ----


@pytest.mark.parametrize("cause", [Cause.CLOSED, Cause.WITNESSED, Cause.ASSERTED])
def test_an_owner_that_is_known_to_have_stopped_leaves_no_wait(group, cause):
    register(group, "c")
    end(group, "a", cause)
    assert (record(group).former_term, why_ineligible(group, "c")) == (0, "")


def test_only_a_confirmed_successor_with_a_later_term_ends_the_wait(group):
    register(group, "c")
    group.advance_ms(EXPIRY_MS, alive=["b", "c"])
    report(group, "c", lowest_term=2)
    report(group, "b", lowest_term=1)
    assert record(group).former_term == 1
    report(group, "b", lowest_term=2)
    assert record(group).former_term == 0


def test_a_deleted_group_keeps_its_name_while_its_primary_may_be_running(abandoned):
    abandoned.request(DeleteGroup(request_id="delete", name=abandoned.group))
    assert abandoned.create().error == "AlreadyExists"
    abandoned.advance_ms(LIMIT_MS + 200)
    assert abandoned.create().error == ""


def test_after_a_restore_no_member_can_end_the_wait(group):
    group.state = restore_state(group.state, "restored", 1)
    group.state.quiet_ms, group.index = 0, group.state.applied
    group.leases.clear()
    group.restart_planner()
    register(group, "b")
    report(group, "b", lowest_term=2**50)
    assert group.primary() == ""
    group.advance_ms(LIMIT_MS + 300, alive=["b"])
    assert group.primary() == "b"


def test_after_a_restore_hold_follows_a_quiet_period_that_outlasts_the_limit(group):
    change(group, hold_ms=500)
    group.state = restore_state(group.state, "restored", 1)
    group.state.quiet_ms, group.index = 2 * LIMIT_MS, group.state.applied
    group.leases.clear()
    group.restart_planner()
    register(group, "b")
    group.advance_ms(2 * LIMIT_MS + 400, alive=["b"])
    assert (group.state.quiet_ms, group.primary()) == (0, "")
    group.advance_ms(200, alive=["b"])
    assert group.primary() == "b"


def test_a_snapshot_keeps_the_record(abandoned):
    assert decode_state(encode_state(abandoned.state)).groups == abandoned.state.groups


# ---- the successor set ----


def test_expiry_keeps_a_successor_and_leaving_or_removal_drops_it(group):
    register(group, "c")
    register(group, "d")
    group.advance_ms(EXPIRY_MS, alive=["a", "d"])
    end(group, "d", Cause.CLOSED)
    assert successors(group) == ["a", "b", "c"]
    group.request(RemoveMember(request_id="remove", group=group.group, member="c"))
    assert successors(group) == ["a", "b"]


def test_a_member_that_leaves_during_the_wait_can_return_and_take_over(abandoned):
    register(abandoned, "b", nofailover=True)
    end(abandoned, "b", Cause.CLOSED)
    register(abandoned, "b")
    assert abandoned.primary() == "b"


def test_members_that_left_during_the_wait_are_dropped_when_it_ends(abandoned):
    register(abandoned, "b", nofailover=True)
    register(abandoned, "c")
    end(abandoned, "b", Cause.CLOSED)
    end(abandoned, "c", Cause.CLOSED)
    assert successors(abandoned) == ["a", "b"]
    abandoned.advance_ms(LIMIT_MS + 200)
    assert successors(abandoned) == ["a"]


def test_a_full_set_makes_room_only_by_dropping_a_member_without_a_session(group):
    names = [f"m{number}" for number in range(failsafe.SUCCESSORS_MAX - 2)]
    for name in names:
        register(group, name)
    group.join("late")
    assert report(group, "late").error == "TooMuch"
    group.advance_ms(EXPIRY_MS, alive=["a", "late", *names])
    report(group, "late")
    assert successors(group) == sorted(["a", "late", *names])


def test_a_repeated_report_changes_nothing(group):
    before = record(group)
    report(group, "b")
    assert record(group) == before


def test_the_group_is_exposed_until_the_owner_has_reached_every_successor(group):
    def why_exposed():
        return failsafe.why_exposed(group.state, group.state.groups[group.group])

    version = record(group).version
    report(group, "b", tested=version)
    assert "not yet tested" in why_exposed()
    report(group, "a", tested=version, unreachable=("b", "stranger"))
    assert "no answer from b at b:1;" in why_exposed()
    report(group, "a", tested=version)
    assert why_exposed() == ""
    group.advance_ms(EXPIRY_MS, alive=["a"])
    assert "no session; start it, or run: coordctl member remove payments b" in why_exposed()


# ---- changing the setting ----


def test_the_mode_stays_in_force_until_the_owner_has_acknowledged_its_end(group):
    change(group, failsafe_ms=0)
    assert change(group, slots=2).error == "Conflict"
    acknowledge(group)
    assert record(group) is None
    assert change(group, slots=2).error == ""


def test_an_outdated_acknowledgement_does_not_end_the_mode(group):
    change(group, failsafe_ms=0)
    turned_off = record(group).version
    change(group, failsafe_ms=LIMIT_MS)
    change(group, failsafe_ms=0)
    report(group, "a", acknowledged=turned_off)
    group.advance_ms(EXPIRY_MS, alive=["b"])
    assert record(group).former_term == 1


@pytest.mark.parametrize(("acknowledged", "wait_ms"), [(False, 10_100), (True, 2_020)])
def test_a_lower_limit_applies_once_the_owner_has_acknowledged_it(group, acknowledged, wait_ms):
    change(group, failsafe_ms=2_000)
    if acknowledged:
        acknowledge(group)
    group.advance_ms(EXPIRY_MS)
    assert record(group).former_wait_ms == wait_ms


@pytest.mark.parametrize("registered", [False, True])
def test_an_owner_from_before_the_mode_can_outlast_its_lease_only_once_registered(pair, registered):
    change(pair, failsafe_ms=LIMIT_MS)
    if registered:
        report(pair, "a")
    pair.advance_ms(EXPIRY_MS)
    assert record(pair).former_term == registered


@pytest.mark.parametrize("spec", [{"slots": 2, "failsafe_ms": LIMIT_MS}, {"failsafe_ms": 1000}])
def test_the_mode_needs_one_slot_and_a_limit_above_the_lease(cluster, spec):
    assert cluster.create(**spec).error == "InvalidArgument"


# ---- resume ----


def restart_primary(group):
    change(group, resume=True)
    group.request(group.opening("a", resume=group.session("a").id))
    group.advance_ms(EXPIRY_MS, alive=["b"])


def test_a_restarted_primary_resumes_when_it_has_registered(group):
    restart_primary(group)
    assert group.primary() == ""
    report(group, "a")
    assert (group.primary(), group.term()) == ("a", 2)


def test_the_slot_is_reserved_for_a_restarted_primary_for_one_lease_at_most(group):
    restart_primary(group)
    group.advance_ms(EXPIRY_MS, alive=["a", "b"])
    assert group.primary() == "b"


# ---- the grace period ----


def test_members_get_one_lease_to_return_after_an_outage(group):
    group.advance_ms(900)
    group.leases.outage_ended(5_000)
    group.advance_ms(950)
    assert group.primary() == "a"
    group.advance_ms(100)
    assert group.primary() == ""


def test_a_frozen_leader_gives_the_same_grace(group):
    group.advance_ms(300)
    group.clock_ms += 60_000
    group.advance_ms(950)
    assert group.primary() == "a"
    group.advance_ms(200)
    assert group.primary() == ""


def test_an_election_does_not_delay_a_failover(group):
    group.advance_ms(900, alive=["b"])
    group.leases.outage_ended(200)
    group.advance_ms(150, alive=["b"])
    assert group.primary() == "b"


def test_other_groups_get_no_grace(pair):
    pair.advance_ms(900, alive=["b"])
    pair.leases.outage_ended(5_000)
    pair.advance_ms(150, alive=["b"])
    assert (pair.primary(), record(pair)) == ("b", None)


# ---- invariants ----


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda r: None, "no record"),
        (lambda r: replace(r, confirmed=r.version + 1), "later than its version"),
        (lambda r: replace(r, successors=r.successors * 2), "twice"),
        (lambda r: replace(r, successors=r.successors[1:]), "not a successor"),
        (lambda r: replace(r, armed=False), "would not be waited for"),
        (lambda r: replace(r, limit_ms=1), "shorter limit"),
        (lambda r: replace(r, former_term=1), "no wait"),
    ],
)
def test_the_invariants_notice_a_damaged_record(group, damage, message):
    groups = group.state.groups
    groups[group.group] = replace(groups[group.group], failsafe=damage(record(group)))
    assert message in "\n".join(invariants.check(group.state))
