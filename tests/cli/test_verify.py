"""`coordctl verify` detects diverged state, decreasing terms and nodes it cannot compare."""

import json
import socket

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.rpc.client import ClusterClient
from coord.errors import Unavailable
from tests.support.cli.fake_node import FakeNode


def status(index, term=1, **nodes):
    """Build a status response. Each node is (checkpoint, digest), or None if unreachable."""
    slot = types_pb2.Slot(term=term, owner="a")
    return admin_pb2.GetStatusResponse(
        header=types_pb2.ResponseHeader(applied_index=index),
        quorum=True,
        groups=[types_pb2.Group(name="payments", slots=[slot])],
        nodes=[
            types_pb2.Node(
                name=name, role="follower", state_index=position[0] + 100, state_digest=position[1]
            )
            if position
            else types_pb2.Node(name=name, role="unreachable")
            for name, position in nodes.items()
        ],
    )


def run_verify(coordctl, node, *polls, options=()):
    node.responses["GetStatus"] = [*polls]
    result = coordctl("verify", "-o", "json", *options)
    return result.exit_code, json.loads(result.stdout)


def test_polls_until_every_node_is_compared(coordctl, node) -> None:
    code, report = run_verify(
        coordctl,
        node,
        status(9, n1=(9, "x"), n2=(9, "x"), n3=(8, "w")),
        status(12, n1=(12, "y"), n2=(12, "y"), n3=(9, "x")),
    )
    assert (code, report["ok"], report["compared"]) == (0, True, ["n1", "n2", "n3"])


def test_divergence_is_detected_across_polls(coordctl, node) -> None:
    code, report = run_verify(
        coordctl,
        node,
        status(9, n1=(9, "x"), n2=(8, "w")),
        status(12, n1=(12, "y"), n2=(9, "DIFFERENT")),
    )
    assert code == 1
    assert report["violations"] == ["n1 and n2 differ in their state at log index 109"]


def test_a_term_that_goes_back_is_found(coordctl, node) -> None:
    code, report = run_verify(
        coordctl,
        node,
        status(9, term=7, n1=(9, "x"), n2=(8, "w")),
        status(10, term=6, n1=(10, "y"), n2=(9, "x")),
    )
    assert (code, report["violations"]) == (1, ["payments, slot 0: the term decreased"])


def test_response_from_a_lagging_node_is_no_violation(coordctl, node) -> None:
    code, _ = run_verify(
        coordctl,
        node,
        status(9, term=7, n1=(9, "x"), n2=(8, "w")),
        status(8, term=6, n1=(9, "x"), n2=(9, "x")),
    )
    assert code == 0


def test_unreachable_node_is_reported_as_not_compared(coordctl, node) -> None:
    code, report = run_verify(coordctl, node, status(9, n1=(9, "x"), n2=(9, "x"), n3=None))
    assert (code, report["not_compared"]) == (4, ["n3"])


def test_a_node_that_was_restarted_is_waited_for(coordctl, node) -> None:
    both = {"n1": (9, "x"), "n2": (9, "x")}
    polls = status(9, **both, n3=None), status(9, **both, n3=(9, "x"))
    assert run_verify(coordctl, node, *polls, options=("--wait", "5s"))[0] == 0
    assert run_verify(coordctl, node, *polls)[0] == 4


@pytest.fixture
def closed_port():
    """A socket that is bound but refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved


def test_wait_covers_a_node_that_does_not_listen_yet(coordctl, closed_port, monkeypatch, request):
    port, call, started = closed_port.getsockname()[1], ClusterClient.call, []

    def start_node_after_a_refusal(*arguments):
        try:
            return call(*arguments)
        except Unavailable:
            if not started:
                closed_port.close()
                started.append(node := FakeNode(port=port))
                request.addfinalizer(node.stop)
                node.responses["GetStatus"] = status(9, n1=(9, "x"), n2=(9, "x"))
            raise

    monkeypatch.setattr(ClusterClient, "call", start_node_after_a_refusal)
    result = coordctl("verify", "--wait", "30s", "-e", f"127.0.0.1:{port}")
    assert result.exit_code == 0, result.output
    assert result.stderr.count("Waiting") == 1


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--wait", "500ms")])
def test_a_node_that_never_listens_is_an_error(coordctl, closed_port, options) -> None:
    result = coordctl("verify", "-e", f"127.0.0.1:{closed_port.getsockname()[1]}", *options)
    assert result.exit_code == 4
    assert "connection refused" in result.stderr


def test_violations_reported_by_the_cluster_are_printed(coordctl, node) -> None:
    response = status(9, n1=(9, "x"))
    response.violations.append("slot 0 of payments has two owners")
    node.responses["GetStatus"] = [response]
    result = coordctl("verify")
    assert result.exit_code == 1
    assert "BROKEN: slot 0 of payments has two owners" in result.stdout
