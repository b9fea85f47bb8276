"""`coordctl history` for transitions that no successor has acknowledged."""

import pytest

from coord.api.v1 import admin_pb2, types_pb2


def test_transition_without_successor_has_no_term_or_pending_ack(coordctl, node) -> None:
    left = types_pb2.Transition(
        group="payments",
        cause="closed",
        evidence="the member left; no member is eligible",
        moves=[types_pb2.Move(old_owner="a")],
    )
    node.responses["ListTransitions"] = admin_pb2.ListTransitionsResponse(transitions=[left])
    output = coordctl("history", "payments").stdout
    assert "a -> nobody" in output
    assert "term" not in output
    assert "not yet" not in output


def test_an_unknown_duration_is_marked_and_in_no_percentile(coordctl, node) -> None:
    moves = [types_pb2.Move(old_owner="a", new_owner="b")]
    move = types_pb2.Transition(cause="expired", moves=moves, total_unknown=True)
    node.responses["ListTransitions"] = admin_pb2.ListTransitionsResponse(transitions=[move])
    output = coordctl("history", "payments").stdout
    assert output.splitlines()[1].endswith("unknown")
    assert output.endswith("\n\n1 change of unknown duration\n")


@pytest.mark.parametrize("state", ["starting", "served", ""])
def test_only_a_starting_successor_is_said_not_to_serve(coordctl, node, state) -> None:
    moves = [types_pb2.Move(old_owner="a", new_owner="b")]
    move = types_pb2.Transition(cause="switchover", moves=moves, successor_state=state)
    node.responses["ListTransitions"] = admin_pb2.ListTransitionsResponse(transitions=[move])
    node.responses["Switchover"] = admin_pb2.SwitchoverResponse(transition=move)
    assert ("not yet" in coordctl("history", "payments").stdout) == (state == "starting")
    assert ("not serve" in coordctl("switchover", "payments").stdout) == (state == "starting")
