"""What the change of a slot records about the time without a primary, at each feature level."""

from dataclasses import replace

import pytest

from coord.core.commands import RaiseLevel, Reasoning
from coord.core.fsm.transaction import Transaction
from coord.core.levels import DOWNTIME_LEVEL
from coord.core.state import Cause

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
    assert (slot.not_serving, slot.loss_report) == (False, "")
    assert replace(transition, at_ms=5000, **fields) == transition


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
