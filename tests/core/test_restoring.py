"""coord.core.fsm.restore: a new cluster takes over everything but authority."""

from dataclasses import replace

import pytest

from coord.core import invariants
from coord.core.audit import find_broken_link
from coord.core.commands import Grant, Note, SetPause, Transfer
from coord.core.fsm.restore import EPOCH_MAX, EPOCH_START_MS, epoch_at, restore_state
from coord.core.ids import NOBODY, TERM_COUNTER_BITS, GroupName, LogIndex, SlotIndex
from coord.core.planning import requests as wishes
from coord.core.planning.explain import explain
from coord.core.state import Cause, State
from coord.errors import Conflict
from coord.wire.states import encode_state
from tests.core.conftest import Rules
from tests.core.test_transfers import name_heirs

EPOCH = 1_000_000
LONGEST_MS = 60_600
"""The maximum lease of a minute, and a hundredth."""


def in_a_new_cluster(state: State) -> Rules:
    """The restored state under a leader that has just begun."""
    rules = Rules()
    rules.state = restore_state(state, "new", EPOCH)
    rules.index = rules.state.applied
    rules.planner.start(rules.view)
    return rules


def test_groups_stay_and_authority_goes(pair: Rules) -> None:
    pair.do(SetPause(request_id="p", group=pair.group, paused=True, reason="upgrade", actor="ada"))
    new = restore_state(pair.state, "new", EPOCH)
    assert invariants.check(new) == []
    assert not new.sessions
    assert new.groups[pair.group].pause is not None
    assert list(new.members[pair.group]) == ["a", "b"]
    last = new.history[pair.group][-1]
    assert (last.cause, last.moves[0].old, last.moves[0].new) == (Cause.RESTORED, "a", "")
    assert find_broken_link(new.audit) is None
    assert new.audit[-1].action == "restore"


def test_the_backup_itself_is_left_alone(pair: Rules) -> None:
    before = encode_state(pair.state)
    restore_state(pair.state, "new", EPOCH)
    assert encode_state(pair.state) == before


def test_every_node_makes_the_same(pair: Rules) -> None:
    assert encode_state(restore_state(pair.state, "new", EPOCH)) == encode_state(
        restore_state(pair.state, "new", EPOCH)
    )


def test_nobody_is_primary_before_every_old_lease_has_run_out(pair: Rules) -> None:
    new = in_a_new_cluster(pair.state)
    new.join("a")
    new.pass_ms(LONGEST_MS - 100, beating=["a"])
    assert new.primary() == ""
    new.pass_ms(200, beating=["a"])
    assert new.primary() == "a"


def test_a_further_leader_waits_from_the_beginning(pair: Rules) -> None:
    new = in_a_new_cluster(pair.state)
    new.join("a")
    new.pass_ms(LONGEST_MS - 100, beating=["a"])
    new.planner.start(new.view)
    new.pass_ms(LONGEST_MS - 100, beating=["a"])
    assert new.primary() == ""
    new.pass_ms(200, beating=["a"])
    assert new.primary() == "a"


def test_an_operator_cannot_cut_the_wait_short(pair: Rules) -> None:
    new = in_a_new_cluster(pair.state)
    session = new.join("b")
    slot = new.state.groups[new.group].slots[0]
    with pytest.raises(Conflict, match="restored from a backup"):
        wishes.failover(new.view, new.group, SlotIndex(0), "b", now=True)
    forced = Grant(
        group=new.group,
        slot=SlotIndex(0),
        judged_term=slot.term,
        judged_owner=NOBODY,
        to=session.handle,
        forced=True,
    )
    new.do(Transfer(grants=(forced,)))
    assert new.primary() == ""


def test_new_terms_are_above_all_that_the_lost_cluster_can_have_granted(pair: Rules) -> None:
    new = in_a_new_cluster(pair.state)
    new.join("a")
    new.pass_ms(LONGEST_MS + 100, beating=["a"])
    lost_epoch = pair.state.settings.epoch
    assert new.term() > (lost_epoch + 1 << TERM_COUNTER_BITS)
    assert new.term() < 1 << 63


def test_restoring_twice_needs_a_later_epoch_and_another_cluster(pair: Rules) -> None:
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


def test_the_audit_log_tells_when_it_was_changed(pair: Rules) -> None:
    for number in range(3):
        pair.do(Note(request_id=f"n{number}", actor="ada", action="drill", outcome=str(number)))
    log = pair.state.audit
    assert find_broken_link(log) is None
    forged = (*log[:-2], replace(log[-2], actor="bob"), log[-1])
    assert find_broken_link(forged) == log[-1]
    assert find_broken_link((*log[:-2], log[-1])) == log[-1]


def test_who_declares_an_owner_dead_is_written_down(pair: Rules) -> None:
    command, _ = wishes.failover(
        pair.view, pair.group, SlotIndex(0), "b", now=True, actor="ada", request_id="f"
    )
    pair.do(command)
    assert pair.primary() == "b"
    last = pair.state.audit[-1]
    assert (last.actor, last.action) == ("ada", "failover, owner declared dead")


def after_the_quiet_time(state: State, *members: str) -> Rules:
    new = in_a_new_cluster(state)
    for member in members:
        new.join(member)
    new.pass_ms(LONGEST_MS + 100, beating=members)
    return new


@pytest.mark.parametrize("heirs", [("a", "b"), ("a",), ()])
@pytest.mark.parametrize("vacant", [False, True])
def test_a_database_group_waits_for_an_operator(pair: Rules, heirs, vacant) -> None:
    name_heirs(pair, *heirs)
    if vacant:
        pair.pass_ms(2000)
    new = after_the_quiet_time(pair.state, "b", "a")
    assert new.primary() == ""
    account = explain(new.view, new.group)
    assert "coordctl failover payments --to MEMBER" in account.proposal
    assert "restored from a backup" in account.summary[0]
    command, losses = wishes.failover(new.view, new.group, SlotIndex(0), "a", now=False)
    assert "after the backup" in losses[0]
    new.do(command)
    assert new.primary() == "a"


@pytest.mark.parametrize(("confirmed", "successor"), [(False, ""), (True, "b")])
def test_a_standby_follows_only_once_the_new_primary_lists_it(pair, confirmed, successor) -> None:
    name_heirs(pair, "a", "b")
    new = after_the_quiet_time(pair.state, "a", "b")
    new.do(wishes.failover(new.view, new.group, SlotIndex(0), "a", now=False)[0])
    assert "b" not in new.state.groups[new.group].heirs, "the agent would take the list over"
    if confirmed:
        name_heirs(new, "a", "b")
    new.pass_ms(1200, beating=["b"])
    assert new.primary() == successor


def test_max_lag_waits_for_the_progress_of_every_member(rules: Rules) -> None:
    rules.create(max_lag=10)
    rules.join("a")
    rules.join("b")
    rules.act()
    new = after_the_quiet_time(rules.state, "a")
    new.report("a", progress=5)
    new.act()
    assert new.primary() == ""
    assert "the progress of b" in explain(new.view, new.group).proposal
    new.join("b")
    new.report("b", progress=1000)
    new.act()
    assert new.primary() == "b"


def test_hold_counts_from_the_end_of_the_old_leases(rules: Rules) -> None:
    rules.create(hold_ms=2000)
    rules.join("a")
    rules.act()
    new = after_the_quiet_time(rules.state, "b")
    new.pass_ms(1500, beating=["b"])
    assert new.primary() == ""
    new.pass_ms(600, beating=["b"])
    assert new.primary() == "b"
