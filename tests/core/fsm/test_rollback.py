"""A receipt for a lost change makes the cluster recover, and no other receipt has an effect."""

from dataclasses import replace

import pytest

from coord.core import receipts
from coord.core.commands import CheckReceipt, EndQuiet, RaiseLevel
from coord.core.fsm.restore import epoch_at, restore_state
from coord.core.identity import EPOCH_START_MS
from coord.core.levels import FEATURE_LEVEL
from coord.core.state import UNKNOWN_HEIRS
from coord.node.receipts import (
    RESEND_MS,
    UNMATCHED_MAX,
    Receipts,
    Shown,
)
from coord.wire.states import decode_state, encode_state
from tests.support.core.harness import Harness, set_heirs

NOW_MS = EPOCH_START_MS + 60_000_000_000


@pytest.fixture(autouse=True)
def with_receipts(pair):
    pair.apply(RaiseLevel(level=FEATURE_LEVEL, receipt_key=b"k" * 16))


def copy_of(cluster):
    copy = Harness()
    copy.state, copy.index = decode_state(encode_state(cluster.state)), cluster.index
    return copy


def grant(cluster, name):
    """Grants a term in a new group, and returns the receipt for it."""
    cluster.create(name)
    cluster.request(cluster.opening("x", request_id=name, group=name, lock=1))
    assert cluster.state.owner_of(name)
    return receipts.issue(cluster.state)


def recovers(cluster, receipt, at_ms=NOW_MS):
    before = cluster.state.settings.epoch
    cluster.apply(CheckReceipt(receipt=receipt, at_ms=at_ms))
    return cluster.state.settings.epoch > before


def test_the_cluster_waits_for_lost_leases_and_continues_above_terms_that_nobody_shows(pair):
    old = copy_of(pair)
    pair.state.settings = replace(pair.state.settings, lease_max_ms=70_000)
    receipt, unseen = grant(pair, "seen"), grant(pair, "unseen")
    assert recovers(old, receipt)
    assert not old.state.sessions
    assert copy_of(old).state == old.state
    assert not recovers(old, unseen)
    old.join("b")
    old.advance_ms(70_000, alive="b")
    assert not old.primary()
    old.advance_ms(1_000, alive="b")
    assert old.term() > pair.state.last_term
    assert epoch_at(NOW_MS, 0) > old.state.settings.epoch


def test_it_is_noticed_after_newcomers_have_passed_the_lost_terms(pair):
    old = copy_of(pair)
    receipt = grant(pair, "lost")
    for name in ("one", "two"):
        grant(old, name)
    assert recovers(old, receipt)


def test_stale_standbys_and_primaries_in_failsafe_mode_are_treated_as_after_a_restore(pair):
    pair.create("safe", failsafe_ms=600_000)
    set_heirs(pair, "a", "b")
    old = copy_of(pair)
    set_heirs(pair, "a")
    assert recovers(old, receipts.issue(pair.state))
    assert old.state.groups["payments"].heirs == UNKNOWN_HEIRS
    assert old.state.groups["safe"].failsafe.former_wait_ms > 600_000


@pytest.mark.parametrize("at_ms", [0, NOW_MS, 1 << 60])
def test_a_repeated_rollback_continues_above_the_first_whatever_the_clock(pair, at_ms):
    first, second = copy_of(pair), copy_of(pair)
    early = grant(pair, "lost")
    assert recovers(first, early)
    first.apply(EndQuiet())
    assert recovers(second, early, at_ms)
    late_end = EndQuiet(epoch=second.state.settings.epoch)
    assert recovers(second, grant(first, "lost-again"), at_ms)
    assert second.state.settings.epoch == first.state.settings.epoch + 1
    second.apply(late_end)
    assert second.state.quiet_ms


def test_the_clock_separates_recoveries_that_know_nothing_of_each_other(pair):
    first, second = copy_of(pair), copy_of(pair)
    receipt = grant(pair, "lost")
    assert recovers(first, receipt)
    assert recovers(second, receipt, NOW_MS + 1_000)
    assert second.state.last_term > first.state.last_term + 1_000_000


def test_old_damaged_and_foreign_receipts_leave_a_healthy_cluster_alone(pair, monkeypatch):
    monkeypatch.setattr(receipts, "MARKS_KEPT", 4)
    shown = [grant(pair, f"g{number}") for number in range(5)][::-1]
    good = shown[0]
    shown += [good[:at] + bytes([good[at] ^ 64]) + good[at + 1 :] for at in range(len(good))]
    rehearsal = copy_of(pair)
    rehearsal.state = restore_state(pair.state, "rehearsal", 7)
    rehearsal.apply(RaiseLevel(level=FEATURE_LEVEL, receipt_key=b"r" * 16))
    for receipt in (*shown, b"", good * 2, receipts.issue(rehearsal.state)):
        assert not recovers(pair, receipt)
    assert pair.primary() == "a"
    assert len(pair.state.marks) == 4 * 16


def test_a_lagging_node_asks_the_leader_and_issues_nothing_until_it_has_caught_up(pair):
    node, behind = Receipts(), pair.state.copy()
    older, newer = node.issue(behind), grant(pair, "new")
    assert receipts.choose(newer, older) == receipts.choose(older, newer) == newer
    assert not node.examine(behind, Shown(older, ""), 0)
    assert node.examine(behind, Shown(newer, ""), 0)
    assert [node.due(behind, at_ms) for at_ms in (0, 1, RESEND_MS)] == [newer, None, newer]
    assert not node.issue(behind)
    assert node.issue(pair.state) == newer
    assert node.due(pair.state, 10 * RESEND_MS) is None


def test_a_starting_node_keeps_receipts_until_it_has_the_key(pair):
    node, starting, old = Receipts(), Harness().state, pair.state.copy()
    for number in range(2 * UNMATCHED_MAX):
        node.examine(starting, Shown(number.to_bytes(receipts.RECEIPT_BYTES, "little"), ""), 0)
    node.examine(starting, Shown(lost := grant(pair, "lost"), ""), 0)
    assert len(node.unmatched) == UNMATCHED_MAX
    assert node.due(starting, 0) is None
    assert node.due(old, 0) == lost
