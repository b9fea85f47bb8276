"""`coordctl history` for transitions without a successor."""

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
