"""The promotion and follow decisions that the database drivers share."""

import os
import shutil
import time
from dataclasses import replace

import pytest

from coord.agent.databases.lineage import continuity
from coord.agent.databases.lineage import rules as lineage
from coord.agent.databases.lineage.rules import (
    Acks,
    LineageRecord,
    PromotionCandidate,
    PromotionStep,
)
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import SynchronousMode
from tests.support.agent.lineage_model import Model

DATABASES = ("postgres", "mariadb", "mysql")
LOST = "acknowledged commit lost"
gtid = History.mariadb
RECORD = LineageRecord(
    term=1,
    promotable=("a", "b", "c"),
    writer="1",
    position=gtid("0-1-12"),
    confirmed=gtid("0-1-10"),
)


def explore(database, seeds, **options):
    for seed in range(seeds):
        try:
            Model(database, seed, **options).run()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error


@pytest.mark.slow
@pytest.mark.parametrize(
    ("database", "mode"),
    [*((one, SynchronousMode.STRICT) for one in DATABASES), ("mariadb", SynchronousMode.ON)],
)
def test_no_order_of_crashes_rollbacks_and_boots_loses_a_commit(database, mode):
    explore(database, 400, mode=mode)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("database", "rule", "replacement", "violation"),
    [
        *((database, "_unanswered", "", LOST) for database in DATABASES),
        *((database, "_ahead", {}, LOST) for database in DATABASES),
        *((database, "_stale", "", LOST) for database in DATABASES),
        ("postgres", "_excluded", "", LOST),
        ("postgres", "_behind", "", LOST),
        ("mariadb", "self_sufficient", True, LOST),
        ("mariadb", "_diverged", "", "errant transaction promoted"),
        ("mysql", "_diverged", "", "errant transaction promoted"),
        ("mysql", "_can_fetch", True, "no primary|only copy discarded"),
    ],
)
def test_the_model_fails_without_each_rule(monkeypatch, database, rule, replacement, violation):
    monkeypatch.setattr(lineage, rule, lambda *_: replacement)
    with pytest.raises(AssertionError, match=violation):
        explore(database, 3000)


@pytest.mark.slow
@pytest.mark.parametrize("database", ["mariadb", "mysql"])
def test_unsynced_relay_logs_lose_a_commit_only_without_their_rule(monkeypatch, database):
    explore(database, 100, unsynced=True)
    monkeypatch.setattr(lineage, "_unproven", lambda *_: "")
    with pytest.raises(AssertionError, match=LOST):
        explore(database, 100, unsynced=True)


def candidate(own, **fields):
    fields = {"member": "b", "synchronous_mode": SynchronousMode.STRICT, "acks": Acks.ANY, **fields}
    return PromotionCandidate(group="g", history=gtid(own), **fields)


@pytest.mark.parametrize(
    ("me", "other", "action"),
    [
        pytest.param(
            candidate("0-1-10", verified=True),
            "0-1-10",
            PromotionStep.PROMOTE,
            id="unacknowledged tail",
        ),
        pytest.param(candidate("0-1-12"), "0-1-12", PromotionStep.WAIT, id="cold"),
        pytest.param(
            candidate("0-1-12", unchanged=True), "0-1-12", PromotionStep.PROMOTE, id="new agent"
        ),
        pytest.param(
            candidate("0-1-12", verified=True), None, PromotionStep.WAIT, id="two are down"
        ),
        pytest.param(
            candidate("0-1-12", member="a", verified=True),
            None,
            PromotionStep.PROMOTE,
            id="restart",
        ),
        pytest.param(
            candidate("0-1-30", verified=True), "0-1-30,1-1-2", PromotionStep.FETCH, id="domain"
        ),
        pytest.param(
            candidate("0-1-12,0-2-13", verified=True), "0-1-12", PromotionStep.WAIT, id="errant"
        ),
        pytest.param(
            candidate("0-1-12", verified=True),
            "0-1-12,0-3-13",
            PromotionStep.PROMOTE,
            id="errant peer",
        ),
        pytest.param(
            candidate("0-1-12", verified=True),
            "0-1-13,0-3-14",
            PromotionStep.WAIT,
            id="errant peer ahead",
        ),
        pytest.param(
            candidate("0-1-5", verified=True, synchronous_mode=SynchronousMode.OFF),
            None,
            PromotionStep.PROMOTE,
            id="async",
        ),
        pytest.param(
            candidate("0-1-5", synchronous_mode=SynchronousMode.OFF),
            "0-1-5",
            PromotionStep.WAIT,
            id="async snapshot",
        ),
        pytest.param(candidate("0-1-5", forced=True), None, PromotionStep.PROMOTE, id="forced"),
        pytest.param(
            candidate("0-1-5", forced=True), "0-1-9", PromotionStep.FETCH, id="forced fetches"
        ),
    ],
)
def test_promotion_while_a_member_is_down(me, other, action):
    peers = {"a": None, "b": None, "c": other and gtid(other)}
    del peers[me.member]
    assert lineage.promotion(me, RECORD, peers).action is action


@pytest.mark.parametrize("mode", [SynchronousMode.ON, SynchronousMode.STRICT])
@pytest.mark.parametrize(
    ("trust", "listed", "answering", "waits"),
    [
        ("verified", "abc", "", True),
        ("verified", "abc", "a", False),
        ("verified", "abc", "c", False),
        ("verified", "ab", "", False),
        ("verified", "abcd", "c", True),
        ("unchanged", "abc", "", True),
        ("unchanged", "abc", "a", True),
        ("unchanged", "abc", "c", False),
        ("unchanged", "ab", "", False),
        ("unchanged", "bac", "", False),
    ],
)
def test_a_successor_hears_from_one_of_any_two_members(mode, trust, listed, answering, waits):
    me = candidate("0-1-12", synchronous_mode=mode, **{trust: True})
    peers = {name: me.history if name in answering else None for name in "acd"}
    decision = lineage.promotion(me, replace(RECORD, promotable=tuple(listed)), peers)
    assert decision.action is (PromotionStep.WAIT if waits else PromotionStep.PROMOTE)


@pytest.mark.parametrize(
    ("fields", "unlisted", "source"),
    [
        ({}, "0-1-13,1-1-2", "c"),
        ({}, "0-1-12,1-1-2", ""),
        ({}, "0-1-13,1-1-1", ""),
        ({}, "0-1-13,1-1-2,2-3-1", ""),
        ({"synchronous_mode": SynchronousMode.STRICT}, "0-1-13,1-1-2", ""),
        ({"synchronous_mode": SynchronousMode.OFF}, "0-1-13,1-1-2", ""),
        ({"acks": Acks.ALL, "verified": False, "unchanged": True}, "0-1-13,1-1-2", ""),
    ],
)
def test_an_unlisted_standby_counts_only_if_it_continues_the_history(fields, unlisted, source):
    fields = {"synchronous_mode": SynchronousMode.ON, "verified": True, **fields}
    me = candidate("0-1-12,1-1-2", **fields)
    record = replace(RECORD, promotable=("a", "b"))
    decision = lineage.promotion(me, record, {"a": None, "c": gtid(unlisted)})
    action = PromotionStep.FETCH if source else PromotionStep.PROMOTE
    assert (decision.action, decision.source) == (action, source)


def test_an_unlisted_standby_that_has_nothing_more_prevents_no_failover():
    me = candidate("0-1-12", verified=True, synchronous_mode=SynchronousMode.ON)
    peers = {"a": None, "c": lineage.Unproven(me.history.ranges)}
    decision = lineage.promotion(me, replace(RECORD, promotable=("a", "b")), peers)
    assert decision.action is PromotionStep.PROMOTE


def test_an_unlisted_standby_does_not_count_if_errant_transactions_cannot_be_told():
    me = candidate("0-1-12", verified=True, synchronous_mode=SynchronousMode.ON)
    record = LineageRecord(promotable=("a", "b"))
    decision = lineage.promotion(me, record, {"a": None, "c": gtid("0-1-12,2-3-1")})
    assert decision.action is PromotionStep.PROMOTE


@pytest.mark.parametrize("acks", Acks)
@pytest.mark.parametrize("mode", SynchronousMode)
@pytest.mark.parametrize(("listed", "waits"), [("ac", True), ("abc", False), ("", False)])
def test_an_unlisted_member_waits_however_current_it_seems(acks, mode, listed, waits):
    me = candidate("0-1-12", verified=True, acks=acks, synchronous_mode=mode)
    record, peers = replace(RECORD, promotable=tuple(listed)), dict.fromkeys("ac", me.history)
    decision = lineage.promotion(me, record, peers)
    assert decision.action is (PromotionStep.WAIT if waits else PromotionStep.PROMOTE)
    assert lineage.promotion(replace(me, forced=True), record, peers).action is (
        PromotionStep.PROMOTE
    )


@pytest.mark.parametrize("primary", [None, History(), gtid("0-1-5")])
def test_a_copy_is_kept_if_the_primary_is_silent_or_stale(primary):
    assert (
        lineage.following(gtid("0-1-12"), primary, RECORD, log_missing=True).action
        is PromotionStep.WAIT
    )


@pytest.mark.parametrize(
    ("fields", "expendable"),
    [({}, True), ({"forced": True}, False), ({"synchronous_mode": SynchronousMode.ON}, False)],
)
def test_only_a_lossless_failover_makes_the_old_primary_expendable(fields, expendable):
    record = lineage.opened(candidate("0-1-10", **fields), RECORD, 2, ("b",), "2")
    decision = lineage.following(gtid("0-1-12"), gtid("0-1-10,0-2-50"), record)
    assert (decision.action, decision.expendable) == (PromotionStep.RECLONE, expendable)


@pytest.mark.parametrize("fields", [{"acks": Acks.ALL}, {"synchronous_mode": SynchronousMode.OFF}])
@pytest.mark.parametrize(
    ("other", "action"), [("0-1-10", PromotionStep.PROMOTE), ("0-1-9", PromotionStep.WAIT)]
)
def test_after_a_reboot_a_second_current_standby_makes_up_for_the_primary(fields, other, action):
    peers = {"a": None, "c": gtid(other)}
    assert lineage.promotion(candidate("0-1-12", **fields), RECORD, peers).action is action


@pytest.mark.parametrize("fields", [{"acks": Acks.ALL}, {"synchronous_mode": SynchronousMode.OFF}])
@pytest.mark.parametrize(
    ("trust", "waits"), [({"verified": True}, False), ({"unchanged": True}, False), ({}, True)]
)
def test_a_standby_that_needs_no_other_member_needs_one_after_a_reboot(fields, trust, waits):
    decision = lineage.promotion(
        candidate("0-1-12", **fields, **trust), RECORD, dict.fromkeys("ac")
    )
    assert decision.action is (PromotionStep.WAIT if waits else PromotionStep.PROMOTE)


def test_a_copy_loaded_from_a_dump_need_not_list_former_primaries():
    state = gtid("0-7-4,0-1-12")
    record = replace(RECORD, position=state, confirmed=state)
    decision = lineage.promotion(candidate("0-1-12"), record, {"a": state, "c": gtid("0-7-3")})
    assert decision.action is PromotionStep.PROMOTE


def test_removing_the_dead_primary_does_not_excuse_a_silent_standby():
    me = candidate("0-1-12", verified=True)
    assert lineage.promotion(me, RECORD, {"c": None}).action is PromotionStep.WAIT


@pytest.mark.parametrize(
    ("fields", "primary", "waits"),
    [
        ({}, {"a": None}, True),
        ({"synchronous_mode": SynchronousMode.ON}, {"a": None}, True),
        ({}, {}, True),
        ({}, {"a": gtid("0-1-5")}, True),
        ({}, {"a": gtid("0-1-12")}, False),
        ({"member": "a"}, {}, False),
        ({"forced": True}, {"a": None}, False),
        ({"synchronous_mode": SynchronousMode.OFF}, {"a": None}, False),
    ],
)
def test_only_the_primary_makes_up_for_an_unproven_standby(fields, primary, waits):
    peers = {"c": lineage.Unproven(gtid("0-1-12").ranges), **primary}
    decision = lineage.promotion(candidate("0-1-12", verified=True, **fields), RECORD, peers)
    assert decision.action is (PromotionStep.WAIT if waits else PromotionStep.PROMOTE)


def test_removing_the_dead_primary_does_not_excuse_an_unproven_candidate():
    me = candidate("0-1-12", unproven=True)
    assert lineage.promotion(me, RECORD, {"c": gtid("0-1-12")}).action is PromotionStep.WAIT


def test_a_primary_that_reopens_does_not_confirm_its_waiting_commits():
    record = lineage.opened(candidate("0-1-12", member="a"), RECORD, 1, RECORD.promotable, "1")
    assert record.confirmed == RECORD.confirmed


@pytest.mark.parametrize(("start", "expendable"), [("10", True), ("8", False)])
def test_a_timeline_is_not_settled_by_another_with_its_number(start, expendable):
    own = History.postgres(2, 99, f"1\t0/{start}\n")
    primary = History.postgres(3, 99, "1\t0/10\n2\t0/20\n")
    assert lineage.following(own, primary, LineageRecord(settled=("2",))).expendable is expendable


def test_received_transactions_do_not_hide_an_errant_one():
    assert str(lineage.errant(gtid("0-1-10,0-2-11", "0-1-20"), RECORD)) == "0-2-11"


def test_timelines_with_one_number_and_different_origins_differ():
    assert not History.postgres(2, 900, "1\t0/10\n").contains(History.postgres(2, 40, "1\t0/8\n"))


@pytest.mark.parametrize("history", [History(), gtid("0-1-4,0-2-9"), History.mysql("u:1-3:7:t:1")])
def test_a_history_survives_encoding(history):
    assert History.decode(history.encode()) == history


@pytest.mark.parametrize("event", ["reboot", "copy", "overwrite"])
def test_a_reboot_or_a_restore_ends_continuity(tmp_path, monkeypatch, event):
    data, boot = tmp_path / "data", tmp_path / "boot"
    data.mkdir()
    boot.write_text("1")
    monkeypatch.setattr("coord.system.process.BOOT_ID", boot)
    assert not continuity.unchanged(data)
    continuity.mark(data)
    assert continuity.unchanged(data)
    copy = shutil.copytree(data, tmp_path / "copy")
    if event == "reboot":
        boot.write_text("2")
    elif event == "overwrite":
        time.sleep(2 * continuity.TOLERANCE_NS / 1e9)
        shutil.copytree(copy, data, dirs_exist_ok=True)
    assert not continuity.unchanged(copy if event == "copy" else data)


def test_a_stall_during_a_mark_does_not_end_continuity(tmp_path, monkeypatch):
    def write_late(*arguments):
        monkeypatch.undo()
        time.sleep(2 * continuity.TOLERANCE_NS / 1e9)
        return os.pwrite(*arguments)

    monkeypatch.setattr(os, "pwrite", write_late)
    continuity.mark(tmp_path)
    assert continuity.unchanged(tmp_path)
