"""What an entry records in groups, sessions, slots and the history."""

from dataclasses import replace

import pytest

from coord.core.commands import InitCluster, RaiseLevel, Reasoning, Renew, ReportLoss, Taken
from coord.core.fsm.transaction import Transaction
from coord.core.levels import DOWNTIME_LEVEL
from coord.core.state import Cause, Group, GroupSpec

REASON = Reasoning(group="payments", cause=Cause.MANUAL)


@pytest.fixture(params=[False, True], ids=["earlier level", "downtime level"])
def records_downtime(request):
    return request.param


@pytest.fixture
def txn(pair, records_downtime):
    pair.apply(RaiseLevel(level=DOWNTIME_LEVEL - 1 + records_downtime))
    return Transaction(pair.state, pair.index + 1, 5000)


def test_the_vacant_slot_and_the_transition_keep_the_reasoning(txn, records_downtime):
    fields = {"detect_ms": 30, "decide_ms": 4, "partial": True, "exempt": True, "actor": "ann"}
    txn.reasons["payments"] = replace(REASON, **fields)
    txn.put_slot("payments", 0, replace(txn.slot("payments", 0), not_serving=True, loss_report="x"))
    txn.vacate("payments", 0, Cause.EXPIRED)
    txn.finish()
    slot, transition = txn.slot("payments", 0), txn.state.history["payments"][-1]
    expected = (34, Cause.MANUAL) if records_downtime else (30, Cause.NONE)
    assert (slot.vacant_detect_ms, slot.vacant_recorded) == expected
    assert (slot.vacant_since_ms, slot.vacant_cause, slot.vacant_partial) == (
        5000,
        Cause.EXPIRED,
        True,
    )
    assert (slot.not_serving, slot.loss_report, slot.starting) == (False, "", 0)
    assert replace(transition, at_ms=5000, cause=Cause.MANUAL, starting=0, **fields) == transition


@pytest.mark.parametrize("cause", [Cause.RESTORED, Cause.CLOSED])
def test_the_time_before_a_restore_is_unknown(txn, records_downtime, cause):
    txn.vacate("payments", 0, cause)
    txn.finish()
    assert txn.slot("payments", 0).vacant_recorded is Cause.NONE
    assert txn.state.history["payments"][-1].partial is (
        records_downtime and cause is Cause.RESTORED
    )


@pytest.mark.parametrize("downtime", [{}, {"detect_ms": 1}, {"partial": True}])
def test_a_new_term_of_the_same_owner_is_recorded_after_downtime(txn, records_downtime, downtime):
    txn.reasons["payments"] = replace(REASON, **downtime)
    owner = txn.state.sessions[txn.slot("payments", 0).owner]
    txn.vacate("payments", 0, Cause.RELEASED)
    txn.grant("payments", 0, owner)
    txn.finish()
    assert txn.slot("payments", 0).granted_at_ms == 5000
    is_recorded = txn.state.history["payments"][-1].index == txn.index
    assert is_recorded == bool(records_downtime and downtime)


def test_a_session_has_what_its_member_stated(pair):
    fields = {name: name for name in ("incarnation", "address", "zone", "region", "identity")}
    fields |= {"priority": 2, "weight": 3, "capacity": 4, "nofailover": True, "drillable": True}
    pair.apply(replace(pair.opening("c", **fields), at_ms=5000))
    assert replace(pair.session("c"), opened_at_ms=5000, **fields) == pair.session("c")


def test_a_slot_takes_the_name_and_the_condition_of_its_new_owner(pair, txn):
    txn.vacate("payments", 0, Cause.RELEASED)
    txn.grant("payments", 0, replace(pair.session("b"), not_serving="it is loading"))
    slot = txn.slot("payments", 0)
    assert (slot.last_member, slot.not_serving) == ("b", True)


def test_a_lock_that_follows_a_service_counts_as_serving_at_once(pair, txn):
    lock = replace(pair.session("b"), lock=True)
    txn.state.sessions[lock.handle] = lock
    txn.vacate("payments", 0, Cause.RELEASED)
    txn.grant("payments", 0, lock)
    txn.finish()
    assert txn.state.history["payments"][-1].acknowledged_ms == 1


def test_a_start_takes_over_a_temporary_group_but_no_other_and_creates_no_invalid_one(pair):
    pair.apply(RaiseLevel(level=DOWNTIME_LEVEL))
    pair.join("x", group="job", lock=1, create=True)
    spec = GroupSpec(lease_ms=5000)
    specs = {"payments": spec, "job": spec, "invalid": GroupSpec(slots=0)}
    groups = tuple(Group(name=name, spec=one) for name, one in specs.items())
    pair.apply(InitCluster(settings=pair.state.settings, groups=groups))
    found = {name: group.spec for name, group in pair.state.groups.items()}
    assert found == {"payments": GroupSpec(), "job": spec}
    assert pair.state.groups["job"].from_file == spec


def test_no_group_is_created_beyond_the_limit(pair, monkeypatch):
    monkeypatch.setattr("coord.core.fsm.admin.GROUPS_MAX", 2)
    assert [pair.create(name).error for name in ("second", "third")] == ["", "TooMuch"]


def test_later_reports_of_both_owners_complete_a_transition(pair):
    pair.apply(RaiseLevel(level=DOWNTIME_LEVEL))
    lost = pair.term()
    pair.release("a")
    taken = Taken(handle=pair.session("b").handle, slot=0, term=pair.term(), delay_ms=9)
    pair.apply(Renew(taken=(taken,)))
    pair.apply(ReportLoss(group="payments", member="a", slot=0, term=lost, reason="full disk"))
    transition = pair.state.history["payments"][-1]
    assert transition.acknowledged_ms == 9
    assert transition.evidence.endswith("a reports: full disk")
