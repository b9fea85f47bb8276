"""Each group's history is bounded, and equal verdicts share one object."""

from coord.core.history import append_transition, load_history
from coord.core.ids import GroupName, LogIndex, MemberId
from coord.core.state import HISTORY_PER_GROUP, Transition, Verdict


def transition(index: int, *reasons: str) -> Transition:
    """A transition with fresh verdict objects, as after decoding."""
    return Transition(
        index=LogIndex(index),
        group=GroupName("payments"),
        verdicts=tuple(
            Verdict(member=MemberId(f"m{number}"), reason=reason)
            for number, reason in enumerate(reasons)
        ),
    )


def test_the_newest_transitions_are_kept() -> None:
    history: tuple[Transition, ...] = ()
    for index in range(1, HISTORY_PER_GROUP + 11):
        history = append_transition(history, transition(index, "healthy"))
    assert [one.index for one in history] == list(range(11, HISTORY_PER_GROUP + 11))


def test_equal_verdicts_are_kept_once_and_nothing_else_changes() -> None:
    transitions = [transition(1, "healthy", "healthy"), transition(2, "healthy", "lags")]
    history = append_transition(append_transition((), transitions[0]), transitions[1])
    for result in (history, load_history(transitions)):
        assert list(result) == transitions
        assert result[1].verdicts[0] is result[0].verdicts[0]
        assert result[1].verdicts[1] is not result[0].verdicts[1]


def test_groups_whose_members_have_the_same_names_share_verdicts() -> None:
    (one,), (other,) = (append_transition((), transition(index, "healthy")) for index in (1, 2))
    assert one.verdicts[0] is other.verdicts[0]
