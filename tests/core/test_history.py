"""coord.core.history: two hundred transitions of each group, in little memory."""

from coord.core.history import append_transition, load_history
from coord.core.ids import GroupName, LogIndex, MemberId
from coord.core.state import HISTORY_PER_GROUP, Transition, Verdict


def transition(index: int, *reasons: str) -> Transition:
    """Records made anew, as a node decodes them."""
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
    made = [transition(1, "healthy", "healthy"), transition(2, "healthy", "lags")]
    history = append_transition(append_transition((), made[0]), made[1])
    for found in (history, load_history(made)):
        assert list(found) == made
        assert found[1].verdicts[0] is found[0].verdicts[0]
        assert found[1].verdicts[1] is not found[0].verdicts[1]


def test_groups_whose_members_have_the_same_names_share_verdicts() -> None:
    (one,), (other,) = (append_transition((), transition(index, "healthy")) for index in (1, 2))
    assert one.verdicts[0] is other.verdicts[0]
