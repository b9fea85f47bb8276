"""What each command does, and what it leaves alone."""

from dataclasses import replace

from coord.core.commands import (
    AskedRelease,
    AskRelease,
    Barrier,
    DeleteGroup,
    Ending,
    Found,
    Grant,
    Note,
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
from coord.core.fsm.machine import apply
from coord.core.ids import NOBODY, GroupName, Handle, LogIndex, MemberId, SessionId, SlotIndex, Term
from coord.core.state import DEPARTED_KEPT, REQUESTS_KEPT, Cause, Group, GroupSpec, Settings, State


def grant(rules, to, slot=0, **changed):
    """A grant of the slot as it stands now."""
    now = rules.state.groups[rules.group].slots[slot]
    judged = {"judged_term": now.term, "judged_owner": now.owner, "slot": SlotIndex(slot)} | changed
    return Grant(group=rules.group, to=rules.session(to).handle, **judged)


def expire(rules, member, index=None):
    handle = rules.session(member).handle
    renewed = rules.state.renewed[handle][0] if index is None else index
    return Ending(handle=handle, cause=Cause.EXPIRED, renewed_index=LogIndex(renewed))


# ---- ending and granting ----


def test_an_expiry_and_the_successors_grant_are_one_entry(pair):
    old_term = pair.term()
    pair.do(Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),)))
    assert pair.primary() == "b"
    assert pair.term() > old_term


def test_a_session_that_was_renewed_since_it_was_judged_does_not_expire(pair):
    judged = expire(pair, "a")
    successor = grant(pair, "b")
    pair.beat("a")
    pair.do(Transfer(endings=(judged,), grants=(successor,)))
    assert pair.primary() == "a", "and the grant that went with the expiry does nothing either"


def test_a_grant_judged_by_another_term_does_nothing(pair):
    late = grant(pair, "b")
    pair.do(Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),)))
    pair.join("c")
    late_to_c = replace(late, to=pair.session("c").handle)
    pair.do(Transfer(endings=(expire(pair, "b"),), grants=(late_to_c,)))
    assert pair.primary() == ""


def test_a_grant_never_takes_a_slot_from_a_live_owner(pair):
    pair.do(Transfer(grants=(grant(pair, "b"),)))
    assert pair.primary() == "a"


def test_two_grants_of_one_slot_in_one_entry_make_one_owner(pair):
    pair.join("c")
    both = (grant(pair, "b"), grant(pair, "c"))
    pair.do(Transfer(endings=(expire(pair, "a"),), grants=both))
    assert pair.primary() == "b"


def test_a_successor_that_ended_meanwhile_gets_nothing(pair):
    entry = Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),))
    pair.do(Transfer(endings=(Ending(handle=pair.session("b").handle, cause=Cause.CLOSED),)))
    pair.do(entry)
    assert pair.primary() == ""


def test_a_drained_or_unwilling_successor_gets_nothing_unless_an_operator_says_so(rules):
    rules.create()
    rules.join("a", nofailover=True)
    rules.do(Transfer(grants=(grant(rules, "a"),)))
    assert rules.primary() == ""
    rules.do(Transfer(grants=(grant(rules, "a", forced=True),)))
    assert rules.primary() == "a"


def test_a_release_counts_only_for_the_term_it_names(pair):
    handle, term = pair.session("a").handle, pair.term()
    pair.do(Transfer(releases=(Release(handle=handle, slot=SlotIndex(0), term=Term(term - 1)),)))
    assert pair.primary() == "a"
    pair.do(Transfer(releases=(Release(handle=handle, slot=SlotIndex(0), term=Term(term)),)))
    assert pair.primary() == ""


def test_terms_grow_over_all_groups_and_over_deletion(rules):
    rules.create()
    rules.join("a")
    rules.act()
    first = rules.term()
    rules.do(DeleteGroup(request_id="d", name=rules.group))
    rules.release("a")
    rules.do(Transfer(endings=(Ending(handle=rules.session("a").handle, cause=Cause.CLOSED),)))
    assert rules.group not in rules.state.groups
    rules.create()
    rules.join("a")
    rules.act()
    assert rules.term() > first


def test_the_restore_epoch_lifts_every_term(rules):
    rules.state.settings = replace(rules.state.settings, epoch=3)
    rules.create()
    rules.join("a")
    rules.act()
    assert rules.term() == 3 << 40 | 1


# ---- heartbeats ----


def test_only_live_sessions_are_renewed_and_may_be_acknowledged(pair):
    a, b = (int(pair.session(m).handle) for m in "ab")
    pair.do(Transfer(endings=(Ending(handle=Handle(a), cause=Cause.CLOSED),)))
    (renewed,) = pair.do(Renew(handles=(a, b, 999), sequences=(1, 2, 3)))
    assert renewed == Renewed(LogIndex(pair.index), (b,), (2,), (a, 999))


def test_a_refused_session_is_renewed_no_more_and_ends_with_its_lease(pair):
    pair.do(Refuse(handle=pair.session("a").handle, reason="it does not release"))
    (renewed,) = pair.beat("a")
    assert renewed.handles == ()
    pair.pass_ms(1100, beating=["b"])
    assert pair.primary() == "b"


def test_taking_over_completes_the_record_with_its_delay(pair):
    pair.do(Transfer(endings=(expire(pair, "a"),), grants=(grant(pair, "b"),)))
    handle, term = pair.session("b").handle, Term(pair.term())
    taken = Taken(handle=handle, slot=SlotIndex(0), term=term, delay_ms=12)
    events = pair.do(Renew(taken=(taken,)))
    assert [e.transition.acknowledged_ms for e in events if isinstance(e, TakenOver)] == [12]
    assert pair.state.history[pair.group][-1].acknowledged_ms == 12


# ---- opening ----


def test_a_second_process_with_the_same_id_is_told_where_the_first_one_lives(pair):
    outcome = pair.ask(pair.opening("a", address="elsewhere:1"))
    assert outcome.error == "AlreadyExists"
    assert "'a'" in outcome.message
    assert pair.primary() == "a"


def test_an_unknown_group_is_named_with_the_way_to_make_it(rules):
    outcome = rules.ask(rules.opening("a"))
    assert (outcome.error, "coordctl group create payments" in outcome.message) == (
        "NotFound",
        True,
    )


def test_a_member_that_proves_itself_waits_for_its_old_session_to_end(pair):
    old = pair.session("a")
    again = pair.ask(pair.opening("a", resume=old.id))
    assert (again.error, again.handle) == ("", NOBODY), "queued, not opened"
    pair.pass_ms(1100, beating=["b"])
    assert pair.session("a").handle != old.handle
    assert pair.primary() == "b", "it comes back as a standby"


def test_it_takes_its_slots_back_at_a_new_term_where_the_group_says_so(rules):
    rules.create(resume=True)
    rules.join("a")
    rules.act()
    rules.join("b")
    term = rules.term()
    rules.ask(rules.opening("a", resume=rules.session("a").id))
    rules.pass_ms(1100, beating=["b"])
    assert rules.primary() == "a"
    assert rules.term() > term


def test_a_session_id_is_never_taken_twice(pair):
    assert pair.ask(pair.opening("c", id=pair.session("a").id)).error == "Conflict"


# ---- requests ----


def test_the_same_request_has_one_effect_and_one_answer(rules):
    make = PutGroup(request_id="same", name=rules.group, spec=GroupSpec())
    first = rules.ask(make)
    assert rules.ask(make) == first
    assert not first.error
    other = replace(make, request_id="other")
    assert rules.ask(other).error == "AlreadyExists"


def test_remembered_requests_are_bounded(rules):
    for number in range(REQUESTS_KEPT + 10):
        apply(rules.state, LogIndex(number + 100), Note(request_id=f"r{number}"))
    assert len(rules.state.requests) == REQUESTS_KEPT
    assert "r0" not in rules.state.requests


def test_a_barrier_tells_its_tokens_and_changes_nothing(pair):
    before = pair.state.copy()
    assert pair.do(Barrier(tokens=(7, 8))) == [Passed((7, 8))]
    assert (pair.state.groups, pair.state.sessions) == (before.groups, before.sessions)


# ---- operators ----


def test_an_update_of_an_older_generation_is_rejected(rules):
    rules.create()
    change = PutGroup(request_id="1", name=rules.group, spec=GroupSpec(lease_ms=5000), generation=1)
    assert rules.ask(change).generation == 2
    late = replace(change, request_id="2", spec=GroupSpec())
    assert rules.ask(late).error == "Conflict"
    assert rules.state.groups[rules.group].spec.lease_ms == 5000


def test_a_changed_lease_counts_for_later_sessions_only(pair):
    change = PutGroup(request_id="1", name=pair.group, spec=GroupSpec(lease_ms=5000), generation=1)
    pair.ask(change)
    assert pair.session("a").ttl_ms == 1000
    assert pair.join("c").ttl_ms == 5000


def test_a_spec_that_cannot_hold_is_rejected_with_every_reason(rules):
    outcome = rules.create(slots=0, lease_ms=1, max_lag=-1)
    assert outcome.error == "InvalidArgument"
    for word in ("slots", "lease", "max_lag"):
        assert word in outcome.message


def test_an_objective_below_the_lease_is_rejected(rules):
    assert "objective" in rules.create(objective_ms=500).message


def test_configured_groups_are_made_once_and_stay_deleted(rules):
    group = Group(name=GroupName("orders"))
    rules.do(Found(settings=Settings(cluster_id="other"), groups=(group,)))
    assert GroupName("orders") in rules.state.groups
    assert rules.state.settings.cluster_id == "c", "the first settings stand"
    rules.do(DeleteGroup(request_id="d", name=GroupName("orders")))
    rules.do(Found(settings=Settings(), groups=(group,)))
    assert GroupName("orders") not in rules.state.groups


def test_deleting_a_group_waits_for_its_owner(pair):
    pair.do(DeleteGroup(request_id="d", name=pair.group))
    pair.act()
    assert pair.primary() == "a"
    assert pair.state.groups[pair.group].slots[0].release is not None
    assert pair.create().error == "AlreadyExists", "the name is not free yet"
    pair.release("a")
    pair.pass_ms(1200)
    assert pair.group not in pair.state.groups


def test_a_removed_members_name_is_free_after_its_session(pair):
    pair.do(RemoveMember(request_id="r", group=pair.group, member=MemberId("b")))
    pair.act()
    assert pair.ask(pair.opening("b")).error == "Conflict"
    pair.pass_ms(1200, beating=["a", "b"])
    assert MemberId("b") not in pair.state.members[pair.group]
    pair.join("b")


def test_fewer_slots_take_effect_when_their_owners_let_go(rules):
    rules.create(slots=4)
    rules.join("a")
    rules.act()
    change = PutGroup(request_id="less", name=rules.group, spec=GroupSpec(slots=2), generation=1)
    rules.ask(change)
    rules.act()
    assert rules.owners() == ["a"] * 4
    rules.release("a", slot=2)
    rules.release("a", slot=3)
    assert rules.owners() == ["a"] * 2


def test_two_operators_at_once_do_not_override_each_other(pair):
    pair.join("c")
    asked = AskedRelease(
        group=pair.group, slot=SlotIndex(0), term=Term(pair.term()), to=MemberId("b")
    )
    assert not pair.ask(AskRelease(request_id="1", asked=(asked,))).error
    second = AskRelease(request_id="2", asked=(replace(asked, to=MemberId("c")),))
    assert pair.ask(second).error == "Conflict"
    pair.release("a")
    assert pair.primary() == "b"


# ---- totality ----


def test_absurd_commands_change_nothing_and_never_raise(pair):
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
                    judged_owner=NOBODY,
                    to=Handle(1),
                ),
                grant(pair, "b", slot=0, judged_owner=NOBODY),
            ),
        ),
        Refuse(handle=Handle(99), reason=""),
        SetPause(request_id="", group=nowhere, paused=True),
        AskRelease(asked=(AskedRelease(group=nowhere, slot=SlotIndex(-1), term=Term(0)),)),
        Renew(handles=(-1, 99), sequences=(0, 0)),
    ):
        pair.do(command)
    assert (pair.state.groups, pair.state.sessions) == (before.groups, before.sessions)


def test_a_copy_is_not_touched_by_what_comes_later(pair):
    picture = pair.state.copy()
    sessions, owner = dict(picture.sessions), picture.groups[pair.group].slots[0].owner
    pair.pass_ms(1200, beating=["b"])
    pair.join("c")
    assert picture.sessions == sessions
    assert picture.groups[pair.group].slots[0].owner == owner
    assert MemberId("c") not in picture.members[pair.group]


def test_a_copy_keeps_its_members_whatever_is_done_to_them_later(pair):
    group = pair.group
    picture = pair.state.copy()
    known = {name: dict(members) for name, members in picture.members.items()}
    assert pair.state.members[group] is picture.members[group]  # So copying is quick.
    pair.do(SetDrain(request_id="", group=group, member=MemberId("b"), drained=True))
    assert pair.state.members[group] is not picture.members[group]
    pair.join("c")
    pair.do(RemoveMember(request_id="", group=group, member=MemberId("a")))
    pair.do(DeleteGroup(request_id="", name=group))
    later = picture.copy()
    later.mutable_members(group).clear()
    assert picture.members == known


def test_equal_logs_give_equal_states_and_digests(pair):
    pair.pass_ms(1200, beating=["b"])
    replayed = State()
    for index, command in enumerate(pair.log, start=1):
        events = apply(replayed, LogIndex(index), command)
        from coord.core.fsm.machine import update_digest

        update_digest(replayed, repr(command).encode(), events)
    assert replayed == pair.state


def test_an_ended_session_is_told_with_its_cause(pair):
    ending = Ending(handle=pair.session("b").handle, cause=Cause.WITNESSED)
    ended = [e for e in pair.do(Transfer(endings=(ending,))) if isinstance(e, Ended)]
    assert [(e.session.member, e.cause) for e in ended] == [("b", Cause.WITNESSED)]


def test_a_session_id_finds_its_handle_only_while_it_lives(pair):
    session = pair.session("b")
    assert pair.state.handles[session.id] == session.handle
    pair.do(Transfer(endings=(Ending(handle=session.handle, cause=Cause.CLOSED),)))
    assert SessionId(session.id) not in pair.state.handles


def test_who_is_gone_the_longest_is_forgotten(rules):
    rules.create()
    for number in range(3 * DEPARTED_KEPT):
        handle = rules.join(f"m{number}").handle
        rules.do(Transfer(endings=(Ending(handle=handle, cause=Cause.CLOSED),)))
        assert len(rules.state.members[rules.group]) <= 2 * DEPARTED_KEPT
    left = list(rules.state.members[rules.group])
    assert left[-1] == f"m{number}"
    assert "m0" not in left
