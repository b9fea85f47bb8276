"""The effect of each command on the state."""

from dataclasses import replace

import pytest

from coord.core.commands import (
    AddAuditEntry,
    AskedRelease,
    AskRelease,
    Barrier,
    DeleteGroup,
    Ending,
    Grant,
    InitCluster,
    PutGroup,
    Refuse,
    Release,
    RemoveMember,
    Renew,
    SetDrain,
    SetPause,
    Taken,
    Transfer,
)
from coord.core.events import Ended, Passed, Renewed, TakenOver
from coord.core.fsm.machine import apply, update_digest
from coord.core.ids import (
    NO_SESSION,
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
)
from coord.core.state import DEPARTED_KEPT, REQUESTS_KEPT, Cause, Group, GroupSpec, Settings, State


def grant(cluster, to, slot=0, **changed):
    """A grant of the slot as it stands now."""
    now = cluster.state.groups[cluster.group].slots[slot]
    precondition = {
        "judged_term": now.term,
        "judged_owner": now.owner,
        "slot": SlotIndex(slot),
    } | changed
    return Grant(group=cluster.group, to=cluster.session(to).handle, **precondition)


def expire(cluster, member, index=None):
    handle = cluster.session(member).handle
    renewed = cluster.state.renewed[handle][0] if index is None else index
    return Ending(handle=handle, cause=Cause.EXPIRED, renewed_index=LogIndex(renewed))


# ---- ending and granting ----


def test_an_expiry_and_the_successors_grant_are_one_entry(pair):
    old_term = pair.term()
    pair.apply(Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),)))
    assert pair.primary() == "b"
    assert pair.term() > old_term


def test_a_session_renewed_after_the_decision_does_not_expire(pair):
    precondition = expire(pair, "a")
    successor = grant(pair, "b")
    pair.heartbeat("a")
    pair.apply(Transfer(endings=(precondition,), grants=(successor,)))
    assert pair.primary() == "a", "and the grant that went with the expiry does nothing either"


def test_a_grant_for_a_stale_term_does_nothing(pair):
    late = grant(pair, "b")
    pair.apply(Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),)))
    pair.join("c")
    late_to_c = replace(late, to=pair.session("c").handle)
    pair.apply(Transfer(endings=(expire(pair, "b"),), grants=(late_to_c,)))
    assert pair.primary() == ""


def test_a_grant_never_takes_a_slot_from_a_live_owner(pair):
    pair.apply(Transfer(grants=(grant(pair, "b"),)))
    assert pair.primary() == "a"


def test_two_grants_of_one_slot_in_one_entry_make_one_owner(pair):
    pair.join("c")
    both = (grant(pair, "b"), grant(pair, "c"))
    pair.apply(Transfer(endings=(expire(pair, "a"),), grants=both))
    assert pair.primary() == "b"


def test_a_successor_that_ended_meanwhile_gets_nothing(pair):
    entry = Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),))
    pair.apply(Transfer(endings=(Ending(handle=pair.session("b").handle, cause=Cause.CLOSED),)))
    pair.apply(entry)
    assert pair.primary() == ""


def test_an_ineligible_successor_gets_the_slot_only_if_forced(cluster):
    cluster.create()
    cluster.join("a", nofailover=True)
    cluster.apply(Transfer(grants=(grant(cluster, "a"),)))
    assert cluster.primary() == ""
    cluster.apply(Transfer(grants=(grant(cluster, "a", forced=True),)))
    assert cluster.primary() == "a"


def test_a_release_counts_only_for_the_term_it_names(pair):
    handle, term = pair.session("a").handle, pair.term()
    pair.apply(Transfer(releases=(Release(handle=handle, slot=SlotIndex(0), term=Term(term - 1)),)))
    assert pair.primary() == "a"
    pair.apply(Transfer(releases=(Release(handle=handle, slot=SlotIndex(0), term=Term(term)),)))
    assert pair.primary() == ""


def test_terms_grow_over_all_groups_and_over_deletion(cluster):
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    first = cluster.term()
    cluster.apply(DeleteGroup(request_id="d", name=cluster.group))
    cluster.release("a")
    cluster.apply(
        Transfer(endings=(Ending(handle=cluster.session("a").handle, cause=Cause.CLOSED),))
    )
    assert cluster.group not in cluster.state.groups
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    assert cluster.term() > first


def test_the_restore_epoch_lifts_every_term(cluster):
    cluster.state.settings = replace(cluster.state.settings, epoch=3)
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    assert cluster.term() == 3 << 40 | 1


# ---- heartbeats ----


def test_only_live_sessions_are_renewed_and_may_be_acknowledged(pair):
    a, b = (int(pair.session(m).handle) for m in "ab")
    pair.apply(Transfer(endings=(Ending(handle=Handle(a), cause=Cause.CLOSED),)))
    (renewed,) = pair.apply(Renew(handles=(a, b, 999), sequences=(1, 2, 3)))
    assert renewed == Renewed(LogIndex(pair.index), (b,), (2,), (a, 999))


def test_a_refused_session_is_renewed_no_more_and_ends_with_its_lease(pair):
    pair.apply(Refuse(handle=pair.session("a").handle, reason="it does not release"))
    (renewed,) = pair.heartbeat("a")
    assert renewed.handles == ()
    pair.advance_ms(1100, alive=["b"])
    assert pair.primary() == "b"


def test_taking_over_completes_the_record_with_its_delay(pair):
    pair.apply(Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),)))
    handle, term = pair.session("b").handle, Term(pair.term())
    taken = Taken(handle=handle, slot=SlotIndex(0), term=term, delay_ms=12)
    events = pair.apply(Renew(taken=(taken,)))
    assert [e.transition.acknowledged_ms for e in events if isinstance(e, TakenOver)] == [12]
    assert pair.state.history[pair.group][-1].acknowledged_ms == 12


# ---- opening ----


def test_a_duplicate_member_id_is_rejected(pair):
    outcome = pair.request(pair.opening("a", address="elsewhere:1"))
    assert outcome.error == "AlreadyExists"
    assert "'a'" in outcome.message
    assert pair.primary() == "a"


def test_the_error_for_an_unknown_group_shows_how_to_create_it(cluster):
    outcome = cluster.request(cluster.opening("a"))
    assert (outcome.error, "coordctl group create payments" in outcome.message) == (
        "NotFound",
        True,
    )


def test_a_resuming_member_waits_for_its_old_session_to_end(pair):
    old = pair.session("a")
    again = pair.request(pair.opening("a", resume=old.id))
    assert (again.error, again.handle) == ("", NO_SESSION), "queued, not opened"
    pair.advance_ms(1100, alive=["b"])
    assert pair.session("a").handle != old.handle
    assert pair.primary() == "b", "it comes back as a standby"


def test_with_resume_a_member_gets_its_slots_back_with_a_new_term(cluster):
    cluster.create(resume=True)
    cluster.join("a")
    cluster.run_planner()
    cluster.join("b")
    term = cluster.term()
    cluster.request(cluster.opening("a", resume=cluster.session("a").id))
    cluster.advance_ms(1100, alive=["b"])
    assert cluster.primary() == "a"
    assert cluster.term() > term


@pytest.mark.parametrize("max_lag", [0, 10])
def test_a_resumed_member_leaves_a_vacancy_only_if_its_progress_matters(cluster, max_lag):
    cluster.create(resume=True, max_lag=max_lag)
    cluster.join("a")
    cluster.report("a", progress=5)
    cluster.run_planner()
    cluster.request(cluster.opening("a", resume=cluster.session("a").id))
    cluster.advance_ms(1100)
    expiry = next(one for one in cluster.log if isinstance(one, Transfer) and one.endings)
    assert bool(expiry.grants) == (not max_lag)


def test_a_session_id_is_never_taken_twice(pair):
    assert pair.request(pair.opening("c", id=pair.session("a").id)).error == "Conflict"


# ---- requests ----


def test_the_same_request_has_one_effect_and_one_answer(cluster):
    make = PutGroup(request_id="same", name=cluster.group, spec=GroupSpec())
    first = cluster.request(make)
    assert cluster.request(make) == first
    assert not first.error
    other = replace(make, request_id="other")
    assert cluster.request(other).error == "AlreadyExists"


@pytest.mark.slow
def test_remembered_requests_are_bounded(cluster):
    for number in range(REQUESTS_KEPT + 10):
        apply(cluster.state, LogIndex(number + 100), AddAuditEntry(request_id=f"r{number}"))
    assert len(cluster.state.requests) == REQUESTS_KEPT
    assert "r0" not in cluster.state.requests


def test_a_barrier_emits_its_tokens_and_changes_nothing(pair):
    before = pair.state.copy()
    assert pair.apply(Barrier(tokens=(7, 8))) == [Passed((7, 8))]
    assert (pair.state.groups, pair.state.sessions) == (before.groups, before.sessions)


# ---- operators ----


def test_an_update_of_an_older_generation_is_rejected(cluster):
    cluster.create()
    change = PutGroup(
        request_id="1", name=cluster.group, spec=GroupSpec(lease_ms=5000), generation=1
    )
    assert cluster.request(change).generation == 2
    late = replace(change, request_id="2", spec=GroupSpec())
    assert cluster.request(late).error == "Conflict"
    assert cluster.state.groups[cluster.group].spec.lease_ms == 5000


def test_a_changed_lease_counts_for_later_sessions_only(pair):
    change = PutGroup(request_id="1", name=pair.group, spec=GroupSpec(lease_ms=5000), generation=1)
    pair.request(change)
    assert pair.session("a").ttl_ms == 1000
    assert pair.join("c").ttl_ms == 5000


def test_an_invalid_spec_is_rejected_with_every_reason(cluster):
    outcome = cluster.create(slots=0, lease_ms=1, max_lag=-1)
    assert outcome.error == "InvalidArgument"
    for field in ("slots", "lease", "max_lag"):
        assert field in outcome.message


def test_an_objective_below_the_lease_is_rejected(cluster):
    assert "objective" in cluster.create(objective_ms=500).message


def test_configured_groups_are_made_once_and_stay_deleted(cluster):
    group = Group(name=GroupName("orders"))
    cluster.apply(InitCluster(settings=Settings(cluster_id="other"), groups=(group,)))
    assert GroupName("orders") in cluster.state.groups
    assert cluster.state.settings.cluster_id == "c", "the first settings are kept"
    cluster.apply(DeleteGroup(request_id="d", name=GroupName("orders")))
    cluster.apply(InitCluster(settings=Settings(), groups=(group,)))
    assert GroupName("orders") not in cluster.state.groups


def test_deleting_a_group_waits_for_its_owner(pair):
    pair.apply(DeleteGroup(request_id="d", name=pair.group))
    pair.run_planner()
    assert pair.primary() == "a"
    assert pair.state.groups[pair.group].slots[0].release is not None
    assert pair.create().error == "AlreadyExists", "the name is not free yet"
    pair.release("a")
    pair.advance_ms(1200)
    assert pair.group not in pair.state.groups


def test_a_removed_members_name_is_free_after_its_session(pair):
    pair.apply(RemoveMember(request_id="r", group=pair.group, member=MemberId("b")))
    pair.run_planner()
    assert pair.request(pair.opening("b")).error == "Conflict"
    pair.advance_ms(1200, alive=["a", "b"])
    assert MemberId("b") not in pair.state.members[pair.group]
    pair.join("b")


def test_fewer_slots_take_effect_when_their_owners_release(cluster):
    cluster.create(slots=4)
    cluster.join("a")
    cluster.run_planner()
    change = PutGroup(request_id="less", name=cluster.group, spec=GroupSpec(slots=2), generation=1)
    cluster.request(change)
    cluster.run_planner()
    assert cluster.owners() == ["a"] * 4
    cluster.release("a", slot=2)
    cluster.release("a", slot=3)
    assert cluster.owners() == ["a"] * 2


def test_two_operators_at_once_do_not_override_each_other(pair):
    pair.join("c")
    release = AskedRelease(
        group=pair.group, slot=SlotIndex(0), term=Term(pair.term()), to=MemberId("b")
    )
    assert not pair.request(AskRelease(request_id="1", asked=(release,))).error
    second = AskRelease(request_id="2", asked=(replace(release, to=MemberId("c")),))
    assert pair.request(second).error == "Conflict"
    pair.release("a")
    assert pair.primary() == "b"


# ---- totality ----


def test_invalid_commands_change_nothing_and_never_raise(pair):
    before = pair.state.copy()
    nowhere = GroupName("nowhere")
    for command in (
        Transfer(
            endings=(Ending(handle=Handle(99), cause=Cause.EXPIRED),),
            releases=(Release(handle=Handle(99), slot=SlotIndex(7), term=Term(1)),),
            grants=(
                Grant(
                    group=nowhere,
                    slot=SlotIndex(-5),
                    judged_term=Term(0),
                    judged_owner=NO_SESSION,
                    to=Handle(1),
                ),
                grant(pair, "b", slot=0, judged_owner=NO_SESSION),
            ),
        ),
        Refuse(handle=Handle(99), reason=""),
        SetPause(request_id="", group=nowhere, paused=True),
        AskRelease(asked=(AskedRelease(group=nowhere, slot=SlotIndex(-1), term=Term(0)),)),
        Renew(handles=(-1, 99), sequences=(0, 0)),
    ):
        pair.apply(command)
    assert (pair.state.groups, pair.state.sessions) == (before.groups, before.sessions)


def test_a_copy_is_unaffected_by_later_entries(pair):
    snapshot = pair.state.copy()
    sessions, owner = dict(snapshot.sessions), snapshot.groups[pair.group].slots[0].owner
    pair.advance_ms(1200, alive=["b"])
    pair.join("c")
    assert snapshot.sessions == sessions
    assert snapshot.groups[pair.group].slots[0].owner == owner
    assert MemberId("c") not in snapshot.members[pair.group]


def test_members_are_copied_on_write(pair):
    group = pair.group
    snapshot = pair.state.copy()
    members_before = {name: dict(members) for name, members in snapshot.members.items()}
    assert pair.state.members[group] is snapshot.members[group]  # So copying is quick.
    pair.apply(SetDrain(request_id="", group=group, member=MemberId("b"), drained=True))
    assert pair.state.members[group] is not snapshot.members[group]
    pair.join("c")
    pair.apply(RemoveMember(request_id="", group=group, member=MemberId("a")))
    pair.apply(DeleteGroup(request_id="", name=group))
    later = snapshot.copy()
    later.mutable_members(group).clear()
    assert snapshot.members == members_before


def test_equal_logs_give_equal_states_and_digests(pair):
    pair.advance_ms(1200, alive=["b"])
    replayed = State()
    for index, command in enumerate(pair.log, start=1):
        events = apply(replayed, LogIndex(index), command)
        update_digest(replayed, repr(command).encode(), events)
    assert replayed == pair.state


def test_the_ended_event_has_the_cause(pair):
    ending = Ending(handle=pair.session("b").handle, cause=Cause.WITNESSED)
    ended = [e for e in pair.apply(Transfer(endings=(ending,))) if isinstance(e, Ended)]
    assert [(e.session.member, e.cause) for e in ended] == [("b", Cause.WITNESSED)]


def test_a_session_id_finds_its_handle_only_while_it_lives(pair):
    session = pair.session("b")
    assert pair.state.handles[session.id] == session.handle
    pair.apply(Transfer(endings=(Ending(handle=session.handle, cause=Cause.CLOSED),)))
    assert SessionId(session.id) not in pair.state.handles


def test_the_oldest_departed_members_are_dropped(cluster):
    cluster.create()
    for number in range(3 * DEPARTED_KEPT):
        handle = cluster.join(f"m{number}").handle
        cluster.apply(Transfer(endings=(Ending(handle=handle, cause=Cause.CLOSED),)))
        assert len(cluster.state.members[cluster.group]) <= 2 * DEPARTED_KEPT
    left = list(cluster.state.members[cluster.group])
    assert left[-1] == f"m{number}"
    assert "m0" not in left
