"""Leadership was handed over when another node leads, not when somebody was asked to."""

from coord.api.v1 import admin_pb2, types_pb2


def led_by(leader, kind=admin_pb2.GetStatusResponse):
    told = kind(header=types_pb2.ResponseHeader(leader=leader))
    if kind is admin_pb2.GetStatusResponse:
        told.nodes.extend(types_pb2.Node(name=name) for name in ("n1", "n2", "n3"))
    return told


def test_it_waits_until_another_node_leads(coordctl, node) -> None:
    node.answers["TransferLeadership"] = led_by("n1", admin_pb2.TransferLeadershipResponse)
    node.answers["GetStatus"] = [led_by("n1"), led_by(""), led_by("n3")]
    assert coordctl("node", "transfer-leader").stdout == "n3 leads now.\n"


def test_a_leader_that_stays_is_no_success(coordctl, node, monkeypatch) -> None:
    monkeypatch.setattr("coord.cli.commands.node.PAUSE_S", 0)
    node.answers["TransferLeadership"] = led_by("n1", admin_pb2.TransferLeadershipResponse)
    node.answers["GetStatus"] = led_by("n1")
    result = coordctl("node", "transfer-leader", "n2")
    assert result.exit_code == 5
    assert "next:  coordctl node list" in result.stderr
