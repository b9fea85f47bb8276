"""`node transfer-leader` succeeds only once another node is the leader."""

import pytest

from coord.api.v1 import admin_pb2, types_pb2


def led_by(leader, kind=admin_pb2.GetStatusResponse):
    response = kind(header=types_pb2.ResponseHeader(leader=leader))
    if kind is admin_pb2.GetStatusResponse:
        response.nodes.extend(types_pb2.Node(name=name) for name in ("n1", "n2", "n3"))
    return response


@pytest.mark.slow
def test_transfer_waits_for_the_new_leader(coordctl, node) -> None:
    node.responses["TransferLeadership"] = led_by("n1", admin_pb2.TransferLeadershipResponse)
    node.responses["GetStatus"] = [led_by("n1"), led_by(""), led_by("n3")]
    assert coordctl("node", "transfer-leader").stdout == "n3 is now the leader.\n"


def test_unchanged_leader_is_an_unknown_outcome(coordctl, node, monkeypatch) -> None:
    monkeypatch.setattr("coord.cli.commands.node.POLL_INTERVAL_S", 0)
    node.responses["TransferLeadership"] = led_by("n1", admin_pb2.TransferLeadershipResponse)
    node.responses["GetStatus"] = led_by("n1")
    result = coordctl("node", "transfer-leader", "n2")
    assert result.exit_code == 5
    assert "next:  coordctl node list" in result.stderr


@pytest.mark.parametrize(("last", "code"), [("n3", 1), ("n2", 0)])
def test_only_the_named_nodes_win_is_a_success(coordctl, node, monkeypatch, last, code) -> None:
    monkeypatch.setattr("coord.cli.commands.node.POLL_INTERVAL_S", 0)
    monkeypatch.setattr("coord.cli.commands.node.MAX_POLLS", 2)
    node.responses["TransferLeadership"] = led_by("n1", admin_pb2.TransferLeadershipResponse)
    node.responses["GetStatus"] = [led_by("n3"), led_by(last)]
    result = coordctl("node", "transfer-leader", "n2")
    assert result.exit_code == code
    assert ("n3 is the leader instead of n2" if code else "n2 is now the leader") in result.output
