"""A snapshot shares dictionaries with the state, which must copy them before a change."""

from coord.core.state import State


def test_members_are_copied_once_after_each_snapshot_or_replacement():
    state = State()
    state.mutable_members("g")["a"] = "first"
    snapshot = state.copy()
    own = state.mutable_members("g")
    own["a"] = "second"
    assert state.mutable_members("g") is own
    state.members["g"] = shared = {"a": "third"}
    state.mutable_members("g")["a"] = "fourth"
    assert [one["a"] for one in (snapshot.members["g"], shared, state.members["g"])] == [
        "first",
        "third",
        "fourth",
    ]
