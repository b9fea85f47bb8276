"""Which sessions apply grants slots to."""

from typing import Any

import pytest

from coord.core.commands import Grant, Refuse, SetHeirs, Transfer
from coord.core.ids import NOBODY, MemberId, SlotIndex, Term
from coord.core.state import Outcome


def name_heirs(rules: Any, *heirs: str, data: str = "db-1", term: int | None = None) -> Outcome:
    slot = rules.state.groups[rules.group].slots[0]
    outcome: Outcome = rules.ask(
        SetHeirs(
            request_id=f"heirs {rules.index}",
            group=rules.group,
            slot=SlotIndex(0),
            term=Term(slot.term if term is None else term),
            data=data,
            heirs=tuple(MemberId(heir) for heir in heirs),
        )
    )
    return outcome


def trio(rules: Any) -> None:
    rules.create()
    rules.join("a", priority=9)
    rules.act()
    rules.join("b", priority=5)
    rules.join("c")
    rules.act()


def test_only_an_heir_follows_however_good_others_are(rules: Any) -> None:
    trio(rules)
    assert not name_heirs(rules, "a", "c").error
    rules.pass_ms(1200, beating=["b", "c"])
    assert rules.primary() == "c"
    told = rules.state.history[rules.group][-1].verdicts
    assert {verdict.member: verdict.accepted for verdict in told} == {"b": False, "c": True}
    assert "may lack" in told[-1].reason


def test_without_an_heir_the_slot_waits_for_the_last_owner(rules: Any) -> None:
    trio(rules)
    name_heirs(rules, "a")
    rules.pass_ms(3000, beating=["b", "c"])
    assert rules.primary() == ""
    rules.join("a")
    rules.act()
    assert rules.primary() == "a"


def test_a_late_word_of_an_earlier_owner_changes_nothing(rules: Any) -> None:
    trio(rules)
    old = rules.state.groups[rules.group].slots[0].term
    rules.pass_ms(1200, beating=["b", "c"])
    assert rules.primary() == "b"
    assert name_heirs(rules, "a", "c", term=old).error == "Conflict"
    assert rules.state.groups[rules.group].heirs == ()


def test_a_group_keeps_the_data_that_its_first_owner_named(rules: Any) -> None:
    trio(rules)
    name_heirs(rules, data="db-1")
    refused = name_heirs(rules, data="db-2")
    assert refused.error == "Conflict"
    assert "db-1" in refused.message
    assert rules.state.groups[rules.group].data == "db-1"


@pytest.mark.parametrize("forced", [False, True])
@pytest.mark.parametrize(("refused", "owner"), [(False, "a"), (True, "")])
def test_a_session_refused_after_the_decision_gets_no_slot(rules, forced, refused, owner) -> None:
    rules.create()
    to = rules.join("a").handle
    grant = Grant(
        group=rules.group, slot=0, judged_term=0, judged_owner=NOBODY, to=to, forced=forced
    )
    if refused:
        rules.do(Refuse(handle=to, reason="release timed out"))
    rules.do(Transfer(grants=(grant,)))
    assert rules.primary() == owner
