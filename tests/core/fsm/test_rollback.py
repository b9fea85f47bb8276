"""A receipt for a lost change makes the cluster recover, and no other receipt has an effect."""

from dataclasses import replace

import pytest

from coord.core import receipts
from coord.core.commands import CheckReceipt, EndQuiet, RaiseLevel, SetAddresses
from coord.core.events import GroupChanged
from coord.core.fsm.restore import EPOCH_MAX, epoch_at, restore_state
from coord.core.fsm.rollback import SITES_KEPT, SPARE_EPOCHS
from coord.core.identity import EPOCH_MS, EPOCH_START_MS
from coord.core.levels import FEATURE_LEVEL
from coord.core.restarts import Restart, RestartStep
from coord.core.state import UNKNOWN_HEIRS
from coord.node.receipts import (
    RESEND_MS,
    UNMATCHED_MAX,
    WARNING_MS,
    WARNINGS_MAX,
    Receipts,
    Shown,
    receipt_warnings,
)
from coord.store.v1.peer_pb2 import NodeReport
from coord.wire.states import decode_state, encode_state
from tests.support.core.harness import Harness, set_promotable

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
    set_promotable(pair, "a", "b")
    old = copy_of(pair)
    set_promotable(pair, "a")
    assert recovers(old, receipts.issue(pair.state))
    assert old.state.groups["payments"].heirs == UNKNOWN_HEIRS
    assert old.state.groups["safe"].failsafe.former_wait_ms > 600_000


@pytest.mark.parametrize("at_ms", [0, NOW_MS, EPOCH_START_MS + EPOCH_MAX * EPOCH_MS, 1 << 60])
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


def test_a_higher_term_is_proof_even_after_its_mark_is_gone(pair, monkeypatch):
    monkeypatch.setattr(receipts, "MARKS_KEPT", 2)
    old, receipt = copy_of(pair), grant(pair, "lost")
    for _ in range(10):
        old.apply(EndQuiet())
    assert recovers(old, receipt)


def test_the_oldest_mark_shows_that_an_earlier_entry_had_another_time(pair, monkeypatch):
    monkeypatch.setattr(receipts, "MARKS_KEPT", 2)
    old = copy_of(pair)
    for at_ms in (1, 3):
        pair.apply(EndQuiet(at_ms=at_ms))
    for at_ms in (2, 3, 4):
        old.apply(EndQuiet(at_ms=at_ms))
    assert recovers(old, receipts.issue(pair.state))


def test_a_client_keeps_its_proof_while_a_node_issues_nothing(pair):
    assert receipts.choose(kept := grant(pair, "lost"), b"") == kept


# ---- test copies ----


def run_at(cluster, steps):
    """Each word is one record of the addresses, with a letter for each node."""
    for addresses in steps.split():
        cluster.apply(SetAddresses(running=tuple(addresses[:2]), configured=tuple(addresses[2:])))
    return cluster


def warnings(node, state, now_ms=0):
    node.add_to_report(report := NodeReport(), state, now_ms)
    return [one.message for one in receipt_warnings([report, report])]


@pytest.mark.parametrize(
    ("before", "issuer", "receiver", "is_rollback"),
    [
        pytest.param("abc", "xyz", "", False, id="copy"),
        pytest.param("abc", "xyc", "", False, id="copy of two nodes"),
        pytest.param("abc def", "xyz", "", False, id="copy after a move"),
        pytest.param("abc", "xyz", "def", False, id="copy before a move"),
        pytest.param("abc def", "abc", "", False, id="copy on the former hosts"),
        pytest.param("abc", "", "xyz", True, id="onto new addresses"),
        pytest.param("abc def", "", "xyz", True, id="onto new addresses after a move"),
        pytest.param("abc", "xbc xyc zyx", "", True, id="across replacements"),
        pytest.param("abc", "xyz", "yzx", True, id="across a move, without its leader"),
        pytest.param("", "abc", "xyz", True, id="across the upgrade"),
    ],
)
def test_addresses_tell_a_copy_from_a_rollback(pair, before, issuer, receiver, is_rollback):
    other = run_at(copy_of(run_at(pair, before)), issuer)
    assert copy_of(other).state == other.state
    assert recovers(run_at(pair, receiver), grant(other, "lost")) == is_rollback


def test_the_first_site_issues_the_receipts_of_release_0_3_0(pair):
    state = replace(run_at(pair, "abc").state, marks=bytes(range(16)), highest_term=7)
    state.settings = replace(state.settings, lease_max_ms=60_000)
    assert receipts.issue(state).hex() == (
        "1e5713ad0000000000000007000102030405060708090a0b0c0d0e0f000000000000ea60"
        "3b4b7016286777105e18d5591636d15e"
    )


def test_a_copys_receipt_cannot_be_relabelled_and_gives_way_to_a_lower_one(pair):
    own = receipts.issue(run_at(pair, "abc").state)
    foreign = grant(run_at(copy_of(pair), "xyz"), "trial")
    assert not recovers(pair, own[:4] + foreign[4:])
    assert (receipts.choose(foreign, own), receipts.choose(own, foreign)) == (own, foreign)


def test_a_restored_cluster_is_at_its_first_site(pair):
    restored = restore_state(run_at(pair, "abc xyz").state, "restored", 7)
    assert restored.addresses == restored.sites == ()


@pytest.mark.parametrize(("move", "why"), [("", "may only read"), ("xyz", "other addresses")])
def test_a_receipt_that_proves_nothing_causes_a_warning_for_a_while(pair, move, why):
    node, state = Receipts("a"), run_at(pair, "abc").state
    shown = Shown(grant(run_at(copy_of(pair), move), "trial"), "intern", read_only=not move)
    assert node.examine(state, shown, 0)
    assert (node.due(state, 0), node.issue(state)) == (None, receipts.issue(state))
    token = node.barrier_due(state)
    node.on_barrier(state, [token + 1], 0)
    assert not warnings(node, state)
    node.on_barrier(state, [token], 0)
    assert not node.unmatched
    assert not node.examine(state, shown, 1)
    (warning,) = warnings(node, state, WARNING_MS)
    assert all(part in warning for part in ("intern", "test copy", "rolled back", why))
    assert not warnings(node, state, WARNING_MS + 1)


def test_lag_causes_no_warning(pair):
    node, behind = Receipts(), pair.state.copy()
    node.examine(behind, Shown(grant(pair, "one"), "early", read_only=True), 0)
    token, at_barrier = node.barrier_due(behind), pair.state.copy()
    node.examine(behind, Shown(grant(pair, "two"), "late", read_only=True), 0)
    assert node.barrier_due(behind) is None
    node.on_barrier(at_barrier, [token], 0)
    assert node.barrier_due(at_barrier)
    node.on_barrier(at_barrier, [token], 0)  # A barrier can be committed twice.
    assert not warnings(node, at_barrier)


def test_viewers_do_not_displace_a_members_proof_and_the_recovery_ends_their_warnings(pair):
    node, old = Receipts(), copy_of(pair)
    proof, higher = grant(pair, "lost"), grant(pair, "higher")
    node.examine(old.state, Shown(proof, "member"), 0)
    for number in range(UNMATCHED_MAX):
        node.examine(old.state, Shown(higher, str(number), read_only=True), 0)
    assert node.due(old.state, 0) == proof + b"member"
    node.on_barrier(old.state, [node.barrier_due(old.state)], 0)
    assert len(warnings(node, old.state)) == WARNINGS_MAX
    assert recovers(old, proof)
    assert not warnings(node, old.state)


def test_a_moved_node_issues_nothing_and_forwards_all_until_its_address_is_recorded(pair):
    node, state = Receipts("d"), run_at(pair, "abc").state
    assert not node.issue(state)
    node.examine(state, Shown(foreign := grant(run_at(copy_of(pair), "xyz"), "trial"), ""), 0)
    assert node.due(state, 0) == foreign
    assert node.issue(run_at(pair, "def").state)


def test_a_receipt_from_another_site_waits_for_the_first_record_of_the_addresses(pair):
    node, lost = Receipts("x"), grant(run_at(copy_of(pair), "abc xyz"), "lost")
    node.examine(pair.state, Shown(lost, ""), 0)
    assert node.barrier_due(pair.state) is node.due(pair.state, 0) is None
    assert node.due(run_at(pair, "xyz").state, 0) == lost


@pytest.mark.parametrize("has_warned", [False, True])
def test_a_receipt_becomes_proof_when_a_node_returns_at_its_site(pair, has_warned):
    node, state = Receipts("a"), run_at(pair, "abc").state
    shown = Shown(grant(run_at(copy_of(pair), "xyz"), "lost"), "")
    node.examine(state, shown, 0)
    token = node.barrier_due(state)
    if has_warned:
        node.on_barrier(state, [token], 0)
    node.examine(run_at(pair, "axc").state, shown, 0)
    node.on_barrier(state, [token], 0)
    assert node.due(state, 0) == shown.receipt


# ---- records and limits ----


@pytest.mark.parametrize(("client", "named"), [("", "a client"), ("ann", "client ann")])
def test_the_recovery_is_recorded_and_announced(pair, client, named):
    pair.create("empty")
    old, receipt = copy_of(pair), grant(pair, "lost")
    evidence = (
        f"{named} has seen log index {pair.index} and term {pair.state.last_term} of a lost "
        f"history; the nodes were at index {old.index} and term {old.state.last_term}"
    )
    events = old.apply(CheckReceipt(receipt=receipt, client=client, at_ms=NOW_MS))
    entry, transition = old.state.rollback, old.state.history["payments"][-1]
    assert (entry.actor, entry.action, entry.outcome) == ("", "rollback", evidence)
    assert entry.target == old.state.settings.cluster_id
    assert (transition.index, transition.at_ms, transition.partial) == (old.index, NOW_MS, True)
    assert GroupChanged("empty") in events


@pytest.mark.parametrize(("beyond", "epoch"), [(0, EPOCH_MAX - SPARE_EPOCHS), (1, 1)])
def test_the_clock_counts_while_it_leaves_enough_epochs(pair, beyond, epoch):
    old, minutes = copy_of(pair), EPOCH_MAX - SPARE_EPOCHS + 1 + beyond
    assert recovers(old, grant(pair, "lost"), EPOCH_START_MS + minutes * EPOCH_MS)
    assert old.state.settings.epoch == epoch


def test_the_latest_sites_are_kept_under_their_leaders_addresses(pair):
    assert run_at(pair, "ab cd ef " * SITES_KEPT).state.sites == tuple("ace" * 99)[-SITES_KEPT:]


def test_ignored_receipts_are_counted_and_only_the_latest_are_remembered(pair):
    node, state, receipt = Receipts(), pair.state, grant(copy_of(pair), "trial")
    shown = [Shown(receipt, str(number), True) for number in range(UNMATCHED_MAX + 1)]
    for one in shown:
        assert [node.examine(state, one, 0), node.examine(state, one, 0)] == [True, False]
        node.on_barrier(state, [node.barrier_due(state)], 0)
    pair.apply(EndQuiet())
    node.add_to_report(report := NodeReport(), state, 0)
    assert report.receipts_ignored == len(shown)
    assert [node.examine(state, one, 0) for one in shown[:2]] == [True, False]


def test_the_barriers_of_two_processes_have_different_tokens(pair):
    shown, tokens = Shown(grant(copy_of(pair), "trial"), "", True), set()
    for node in (Receipts(seed=b"1"), Receipts(seed=b"2")):
        node.examine(pair.state, shown, 0)
        tokens.add(node.barrier_due(pair.state))
    assert [token >> 56 for token in tokens] == [16, 16]


def test_a_state_without_a_key_issues_nothing_and_misses_nothing(pair):
    starting = Harness().state
    assert receipts.issue(starting) == Receipts().issue(starting) == b""
    assert not Receipts().examine(starting, Shown(b"short", ""), 0)
    assert receipts.find_missing(replace(pair.state, marks=b""), grant(pair, "lost")) is None


def test_every_release_computes_the_same_mark(pair):
    state = replace(pair.state, applied=7, marks=bytes(range(48)))
    receipts.add_mark(state, "id", 5)
    assert state.marks[48:].hex() == "00000000000000077d578e52bdb7375b"


def test_an_older_receipt_of_the_own_history_is_not_passed_on(pair):
    older, _ = grant(pair, "one"), grant(pair, "two")
    assert not Receipts().examine(pair.state, Shown(older, ""), 0)


def test_a_rolling_restart_ends_with_the_recovery(pair):
    old, restart = copy_of(pair), Restart(id="r", steps=(RestartStep(member="a"),))
    old.state.groups["payments"] = replace(old.state.groups["payments"], restarts=(restart,))
    assert recovers(old, grant(pair, "lost"))
    assert old.state.groups["payments"].restarts[0].outcome.startswith("all nodes were rolled back")
