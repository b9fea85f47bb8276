"""A restored cluster keeps its groups and history, but no sessions or owners."""

from dataclasses import replace

import pytest

from coord.core import invariants
from coord.core.audit import find_broken_link
from coord.core.commands import AddAuditEntry, EndQuiet, Grant, SetPause, Transfer
from coord.core.fsm.restore import EPOCH_MAX, EPOCH_START_MS, epoch_at, restore_state
from coord.core.ids import NO_SESSION, TERM_COUNTER_BITS, GroupName, LogIndex, SlotIndex
from coord.core.planning import requests
from coord.core.planning.explain import explain
from coord.core.state import Cause, State
from coord.errors import Conflict
from coord.wire.states import encode_state
from tests.support.core.harness import Harness, set_promotable

EPOCH = 1_000_000
LONGEST_MS = 60_600
"""The maximum lease of one minute, plus 1 % drift."""


def in_a_new_cluster(state: State) -> Harness:
    """The restored state with a newly elected leader."""
    cluster = Harness()
    cluster.state = restore_state(state, "new", EPOCH)
    cluster.index = cluster.state.applied
    cluster.restart_planner()
    return cluster


def test_groups_are_kept_and_sessions_end(pair: Harness) -> None:
    pair.apply(
        SetPause(request_id="p", group=pair.group, paused=True, reason="upgrade", actor="ada")
    )
    new = restore_state(pair.state, "new", EPOCH)
    assert invariants.check(new) == []
    assert not new.sessions
    assert new.groups[pair.group].pause is not None
    assert list(new.members[pair.group]) == ["a", "b"]
    last = new.history[pair.group][-1]
    assert (last.cause, last.moves[0].old, last.moves[0].new) == (Cause.RESTORED, "a", "")
    assert find_broken_link(new.audit) is None
    assert new.audit[-1].action == "restore"


def test_the_backup_is_not_modified(pair: Harness) -> None:
    before = encode_state(pair.state)
    restore_state(pair.state, "new", EPOCH)
    assert encode_state(pair.state) == before


def test_restoring_is_deterministic(pair: Harness) -> None:
    assert encode_state(restore_state(pair.state, "new", EPOCH)) == encode_state(
        restore_state(pair.state, "new", EPOCH)
    )


def test_no_slot_is_granted_before_every_old_lease_has_expired(pair: Harness) -> None:
    new = in_a_new_cluster(pair.state)
    new.join("a")
    new.advance_ms(LONGEST_MS - 100, alive=["a"])
    assert new.primary() == ""
    new.advance_ms(200, alive=["a"])
    assert new.primary() == "a"


def test_a_new_leader_restarts_the_quiet_period(pair: Harness) -> None:
    new = in_a_new_cluster(pair.state)
    new.join("a")
    new.advance_ms(LONGEST_MS - 100, alive=["a"])
    new.restart_planner()
    new.advance_ms(LONGEST_MS - 100, alive=["a"])
    assert new.primary() == ""
    new.advance_ms(200, alive=["a"])
    assert new.primary() == "a"


def test_an_operator_cannot_cut_the_wait_short(pair: Harness) -> None:
    new = in_a_new_cluster(pair.state)
    session = new.join("b")
    slot = new.state.groups[new.group].slots[0]
    with pytest.raises(Conflict, match="restored from a backup"):
        requests.failover(new.view, new.group, SlotIndex(0), "b", now=True)
    forced = Grant(
        group=new.group,
        slot=SlotIndex(0),
        judged_term=slot.term,
        judged_owner=NO_SESSION,
        to=session.handle,
        forced=True,
    )
    new.apply(Transfer(grants=(forced,)))
    assert new.primary() == ""


def test_new_terms_are_above_all_that_the_lost_cluster_can_have_granted(pair: Harness) -> None:
    new = in_a_new_cluster(pair.state)
    new.join("a")
    new.advance_ms(LONGEST_MS + 100, alive=["a"])
    lost_epoch = pair.state.settings.epoch
    assert new.term() > (lost_epoch + 1 << TERM_COUNTER_BITS)
    assert new.term() < 1 << 63


def test_restoring_twice_needs_a_later_epoch_and_another_cluster(pair: Harness) -> None:
    once = restore_state(pair.state, "new", EPOCH)
    with pytest.raises(ValueError, match="epoch must be"):
        restore_state(once, "newer", EPOCH)
    with pytest.raises(ValueError, match="is the id of the cluster"):
        restore_state(once, "new", EPOCH + 1)


def test_epochs_are_minutes_and_never_go_back() -> None:
    assert epoch_at(EPOCH_START_MS + 600_000, former=0) == 10
    assert epoch_at(EPOCH_START_MS, former=99) == 100
    assert epoch_at(0, former=0) == 1
    with pytest.raises(ValueError, match="does not fit"):
        epoch_at(0, former=EPOCH_MAX)


def test_deleted_groups_are_gone_and_empty_backups_can_be_restored() -> None:
    new = restore_state(State(), "new", EPOCH)
    assert new.applied == LogIndex(1)
    assert not new.groups.get(GroupName("payments"))


def test_tampering_with_the_audit_log_is_detected(pair: Harness) -> None:
    for number in range(3):
        pair.apply(
            AddAuditEntry(request_id=f"n{number}", actor="ada", action="drill", outcome=str(number))
        )
    log = pair.state.audit
    assert find_broken_link(log) is None
    forged = (*log[:-2], replace(log[-2], actor="bob"), log[-1])
    assert find_broken_link(forged) == log[-1]
    assert find_broken_link((*log[:-2], log[-1])) == log[-1]


def test_declaring_an_owner_dead_is_audited(pair: Harness) -> None:
    command, _ = requests.failover(
        pair.view, pair.group, SlotIndex(0), "b", now=True, actor="ada", request_id="f"
    )
    pair.apply(command)
    assert pair.primary() == "b"
    last = pair.state.audit[-1]
    assert (last.actor, last.action) == ("ada", "failover, owner declared dead")


def after_quiet_period(state: State, *members: str) -> Harness:
    new = in_a_new_cluster(state)
    for member in members:
        new.join(member)
    new.advance_ms(LONGEST_MS + 100, alive=members)
    return new


@pytest.mark.parametrize("heirs", [("a", "b"), ("a",), ()])
@pytest.mark.parametrize("vacant", [False, True])
def test_a_database_group_waits_for_an_operator(pair: Harness, heirs, vacant) -> None:
    set_promotable(pair, *heirs)
    if vacant:
        pair.advance_ms(2000)
    new = after_quiet_period(pair.state, "b", "a")
    assert new.primary() == ""
    explanation = explain(new.view, new.group)
    assert "coordctl failover payments --to MEMBER" in explanation.proposal
    assert "restored from a backup" in explanation.summary[0]
    command, losses = requests.failover(new.view, new.group, SlotIndex(0), "a", now=False)
    assert "after the backup" in losses[0]
    new.apply(command)
    assert new.primary() == "a"


@pytest.mark.parametrize(("confirmed", "successor"), [(False, ""), (True, "b")])
def test_a_standby_follows_only_once_the_new_primary_lists_it(pair, confirmed, successor) -> None:
    set_promotable(pair, "a", "b")
    new = after_quiet_period(pair.state, "a", "b")
    new.apply(requests.failover(new.view, new.group, SlotIndex(0), "a", now=False)[0])
    assert "b" not in new.state.groups[new.group].heirs, "the agent would take the list over"
    if confirmed:
        set_promotable(new, "a", "b")
    new.advance_ms(1200, alive=["b"])
    assert new.primary() == successor


def test_max_lag_waits_for_the_progress_of_every_member(cluster: Harness) -> None:
    cluster.create(max_lag=10)
    cluster.join("a")
    cluster.join("b")
    cluster.run_planner()
    new = after_quiet_period(cluster.state, "a")
    new.report("a", progress=5)
    new.run_planner()
    assert new.primary() == ""
    assert "the progress of b" in explain(new.view, new.group).proposal
    new.join("b")
    new.report("b", progress=1000)
    new.run_planner()
    assert new.primary() == "b"


@pytest.mark.parametrize(("nofailover", "progress"), [(True, 5), (False, -1)])
def test_max_lag_waits_for_no_progress_that_will_never_be_reported(cluster, nofailover, progress):
    cluster.create(max_lag=10)
    cluster.join("a")
    cluster.join("b")
    cluster.run_planner()
    new = after_quiet_period(cluster.state, "a")
    new.join("b", nofailover=nofailover)
    new.report("a", progress=progress)
    new.run_planner()
    assert new.primary() == "a"


def test_hold_counts_from_the_end_of_the_old_leases(cluster: Harness) -> None:
    cluster.create(hold_ms=2000)
    cluster.join("a")
    cluster.run_planner()
    new = after_quiet_period(cluster.state, "b")
    new.advance_ms(1500, alive=["b"])
    assert new.primary() == ""
    new.advance_ms(600, alive=["b"])
    assert new.primary() == "b"


def test_a_retried_request_gets_its_old_answer_unless_that_is_a_session(pair):
    new = restore_state(pair.state, "new", EPOCH)
    assert {request.split()[0] for request in pair.state.requests} == {"make", "open"}
    assert {request.split()[0] for request in new.requests} == {"make"}
    entry = new.audit[-1]
    assert (entry.actor, entry.target, entry.outcome) == ("", "new", "from a backup of 'c'")


def test_the_old_clusters_receipts_mean_nothing_to_the_new_one(pair):
    pair.state.receipt_key = pair.state.marks = b"k" * 16
    new = restore_state(pair.state, "new", EPOCH)
    assert (new.receipt_key, new.marks) == (b"", b"")


@pytest.mark.parametrize("epoch", [1, EPOCH - 1, EPOCH])
def test_the_end_of_an_earlier_quiet_period_does_not_end_this_one(pair, epoch):
    new = in_a_new_cluster(pair.state)
    new.apply(EndQuiet(epoch=epoch))
    assert bool(new.state.quiet_ms) == (epoch < EPOCH)
