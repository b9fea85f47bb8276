"""What ends the wait for a former primary early: proof of a stop, or an operator."""

from dataclasses import replace

import pytest

from coord.core import failsafe
from coord.core.commands import (
    DeleteGroup,
    EndWait,
    RaiseLevel,
    RemoveMember,
    ReportFailsafe,
    ReportStopped,
)
from coord.core.fsm.restore import restore_state
from coord.core.levels import STOP_PROOF_LEVEL
from coord.core.planning.explain import explain
from coord.core.planning.failsafe_status import assess_failsafe, list_restore_waits
from coord.core.state import Cause, GroupSpec
from coord.server.member.failsafe import stop_report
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

LIMIT_MS = 3_600_000
PROMISE_MS = 1_010


def start(cluster):
    cluster.create(failsafe_ms=LIMIT_MS)
    register(cluster, "a", witness="witness of a")
    register(cluster, "b", witness="witness of b")
    acknowledge(cluster)
    return cluster


@pytest.fixture
def group(cluster):
    """Primary `a` and the confirmed successor `b`."""
    cluster.apply(RaiseLevel(level=STOP_PROOF_LEVEL))
    return start(cluster)


def lose_all(cluster):
    cluster.advance_ms(3 * EXPIRY_MS)
    assert (cluster.state.sessions, record(cluster).former_wait_ms > LIMIT_MS) == ({}, True)


def stopped(cluster, member, certificate=b""):
    certificate = certificate or member.encode()
    cluster.apply(
        ReportStopped(request_id="", group=cluster.group, member=member, certificate=certificate)
    )
    cluster.run_planner()


def restart(cluster, member, incarnation, certificate, has_proof=True):
    proof = (failsafe.fingerprint(member.encode()), failsafe.fingerprint(b"new"))
    handle = (cluster.state.session_of(cluster.group, member) or cluster.join(member)).handle
    cluster.apply(
        ReportFailsafe(
            request_id="",
            handle=handle,
            incarnation=incarnation,
            certificate=certificate,
            stopped_certificates=proof if has_proof else (),
        )
    )
    cluster.run_planner()


def end_wait(cluster, name="payments"):
    outcome = cluster.request(EndWait(request_id=f"end {cluster.index}", group=name, actor="ann"))
    cluster.run_planner()
    return outcome


def restore(cluster, groups=()):
    cluster.state = restore_state(cluster.state, "restored", 1, groups=groups)
    cluster.index = cluster.state.applied
    cluster.leases.clear()
    cluster.restart_planner()


# ---- proof ----


@pytest.mark.parametrize("member", "ab")
def test_a_stopped_successor_ends_the_wait_one_promise_after_the_proof(group, member):
    lose_all(group)
    stopped(group, member)
    assert decode_state(encode_state(group.state)).groups == group.state.groups
    group.advance_ms(PROMISE_MS - 100)
    assert record(group).former_term
    group.advance_ms(200)
    assert not record(group).former_term


def test_the_next_process_takes_a_stopped_successors_place_before_the_primary_expires(group):
    end_of_b = group.session("b")
    group.advance_ms(2 * EXPIRY_MS, alive=["a"])
    assert end_of_b.handle not in group.state.sessions
    stopped(group, "b")
    restart(group, "b", "next boot", b"new")
    group.advance_ms(2 * EXPIRY_MS, alive=["b"])
    assert (group.primary(), record(group).former_term) == ("b", 1)
    assert record(group).former_wait_ms > LIMIT_MS  # Until b reports: a may be asking it.


def test_a_process_that_may_have_listened_before_the_stop_does_not_take_its_place(group):
    """It would not wait for the stopped one's last promise."""
    end(group, "b", Cause.WITNESSED)
    restart(group, "b", "other host", b"other", has_proof=False)
    group.advance_ms(2 * EXPIRY_MS, alive=["b"])
    report(group, "b", "other host", lowest_term=2)
    assert (group.primary(), record(group).former_term) == ("", 1)


def test_a_copy_of_the_proof_says_nothing_about_the_next_process(group):
    stopped(group, "b")
    restart(group, "b", "next boot", b"new")
    lose_all(group)
    stopped(group, "b")
    restart(group, "b", "clone", b"clone")
    group.advance_ms(3 * PROMISE_MS, alive=["b"])
    assert (group.primary(), record(group).former_wait_ms > LIMIT_MS) == ("", True)


@pytest.mark.parametrize(("member", "incarnation"), [("c", "c-host"), ("b", "b-host")])
def test_the_stop_of_a_process_that_the_primary_may_not_know_proves_nothing(
    group, member, incarnation
):
    restart(group, member, incarnation, b"new")
    lose_all(group)
    stopped(group, member, b"new")
    restart(group, member, "next boot", b"newer")
    group.advance_ms(3 * PROMISE_MS, alive=[member])
    assert (group.primary(), record(group).former_wait_ms > LIMIT_MS) == ("", True)


@pytest.mark.parametrize("how", ["replaced", "removed"])
@pytest.mark.parametrize("later_owner", [False, True])
def test_proof_that_arrives_after_its_entry_is_gone_holds_for_the_primaries_that_knew_it(
    group, how, later_owner
):
    lose_all(group)
    if how == "replaced":
        restart(group, "a", "next boot", b"new")
    else:
        group.request(RemoveMember(request_id="remove", group=group.group, member="a"))
    if later_owner:
        register(group, "b")
        assert group.primary() == "b"
        lose_all(group)
    if command := stop_report(group.state, group.group, "a", "", witness="witness of a"):
        group.apply(command)
    assert (record(group).former_wait_ms > LIMIT_MS) == later_owner


def test_proof_counts_for_a_primary_that_is_removed_as_its_session_expires(group):
    group.advance_ms(2 * EXPIRY_MS, alive=["a"])
    stopped(group, "a")
    group.request(RemoveMember(request_id="remove", group=group.group, member="a"))
    group.advance_ms(EXPIRY_MS + 200)
    assert (group.state.sessions, record(group).former_wait_ms) == ({}, PROMISE_MS)


def test_a_witnessed_death_still_counts_when_the_next_owner_expires(group):
    end(group, "a", Cause.WITNESSED)
    assert group.primary() == "b"
    group.advance_ms(EXPIRY_MS + PROMISE_MS + 200)
    assert (group.state.sessions, record(group).former_term) == ({}, 0)


def test_successors_from_before_the_upgrade_can_prove_their_stop(cluster):
    start(cluster)
    assert {(one.key_since, one.witness) for one in record(cluster).successors} == {(0, "")}
    restart(cluster, "c", "c-host", b"c")
    cluster.apply(RaiseLevel(level=STOP_PROOF_LEVEL))
    assert failsafe.find(record(cluster), "a").witness == "witness of a"
    assert failsafe.find(record(cluster), "c").key_since > record(cluster).confirmed
    acknowledge(cluster)
    lose_all(cluster)
    stopped(cluster, "a")
    assert record(cluster).former_wait_ms == PROMISE_MS


# ---- operators ----


def test_an_operator_ends_the_wait_and_the_usual_rules_choose(group):
    assert end_wait(group).error == "Conflict"
    assert end_wait(group, "other").error == "NotFound"
    lose_all(group)
    register(group, "c")
    status = assess_failsafe(group.state, group.state.groups[group.group], 0)
    assert "coordctl group end-wait payments" in status.reason
    assert end_wait(group).error == ""
    assert group.primary() == "c"
    assert (group.state.audit[-1].actor, group.state.audit[-1].target) == ("ann", "payments")


def test_the_wait_can_be_ended_for_members_that_cannot_register(group):
    lose_all(group)
    change(group, failsafe_ms=0)
    group.join("old")
    end_wait(group)
    assert (group.primary(), record(group)) == ("old", None)


@pytest.mark.parametrize("expired", [True, False])
def test_an_operator_frees_the_name_of_a_deleted_group(group, expired):
    if expired:
        lose_all(group)
    group.request(DeleteGroup(request_id="delete", name=group.group))
    assert ("coordctl group delete payments --now" in group.create().message) == expired
    assert end_wait(group).error == ""
    group.advance_ms(0 if expired else 2 * EXPIRY_MS)
    assert group.create(failsafe_ms=LIMIT_MS).error == ""
    register(group, "c")
    assert group.primary() == "c"


def test_a_deleted_groups_owner_that_turns_out_to_be_alive_is_waited_for_again(group):
    group.request(DeleteGroup(request_id="delete", name=group.group))
    end_wait(group)
    report(group, "a")
    lose_all(group)
    assert group.create().error == "AlreadyExists"


def test_an_operator_ends_every_wait_after_a_restore(group):
    group.create("wide", slots=2)
    had_the_mode = GroupSpec(failsafe_ms=LIMIT_MS)
    restore(group, [("wide", had_the_mode), ("later", had_the_mode)])
    register(group, "b")
    quiet, awaited = map(str, list_restore_waits(group.state))
    assert group.state.quiet_ms > LIMIT_MS
    assert quiet.endswith("coordctl backup end-wait")
    assert awaited.endswith("coordctl group end-wait later")
    assert "coordctl backup end-wait" in " ".join(explain(group.view, "wide").summary)
    assert end_wait(group, "").error == ""
    assert (group.primary(), list(list_restore_waits(group.state))) == ("b", [])
    assert end_wait(group, "").error == "Conflict"


def test_a_name_that_only_the_old_cluster_had_is_freed_alone(group):
    restore(group, [("later", GroupSpec(failsafe_ms=LIMIT_MS))])
    assert "coordctl group end-wait later" in group.create("later", slots=2).message
    assert end_wait(group, "later").error == ""
    assert group.create("later", slots=2).error == ""
    assert group.state.quiet_ms
    assert record(group).former_term


def test_ending_the_waits_of_a_restore_keeps_those_for_later_primaries(group):
    restore(group, [("later", GroupSpec(failsafe_ms=LIMIT_MS))])
    group.state = replace(group.state, quiet_ms=0)
    end_wait(group)
    register(group, "a")
    lose_all(group)
    assert end_wait(group, "").error == ""
    assert record(group).former_term
