"""Retries across nodes, idempotency, and reporting of unknown outcomes."""

import socket
import threading

import grpc
import pytest

from coord.api.v1 import admin_pb2
from coord.cli.output.errors import retry_command
from coord.cli.rpc.client import to_coord_error
from coord.errors import (
    AlreadyExists,
    Conflict,
    CoordError,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unavailable,
)

UNREACHABLE = "127.0.0.1:1"


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (CoordError("internal error"), 1),
        (NotFound("there is no group 'x' (groups: payments)"), 3),
        (AlreadyExists("taken"), 3),
        (Conflict("no standby of 'payments' is eligible"), 3),
        (InvalidArgument("lease must be longer"), 3),
        (PermissionDenied("only operators may"), 3),
        (OutcomeUnknown("no majority confirmed it in time"), 5),
    ],
)
def test_each_family_of_errors_has_its_exit_code(coordctl, node, error, code) -> None:
    node.responses["Pause"] = error
    result = coordctl("pause", "payments", "--timeout", "200ms")
    assert result.exit_code == code
    assert error.message in result.stderr
    assert result.stdout == ""


def test_no_quorum_exits_with_unavailable(coordctl, node) -> None:
    node.responses["Pause"] = Unavailable("no majority of nodes answers")
    result = coordctl("pause", "payments", "--timeout", "400ms")
    assert result.exit_code == 4
    assert result.stderr == "error: no majority of nodes answers\nnext:  coordctl status\n"


def test_request_is_retried_during_an_election(coordctl, node) -> None:
    node.responses["Pause"] = [Unavailable("no leader"), admin_pb2.PauseResponse()]
    assert coordctl("pause", "payments").exit_code == 0


def test_unreachable_nodes_are_listed_with_a_hint(coordctl) -> None:
    result = coordctl("status", "-e", f"{UNREACHABLE},127.0.0.1:2")
    assert result.exit_code == 4
    error, hint = result.stderr.splitlines()
    assert error == "error: no node is reachable (127.0.0.1:1, 127.0.0.1:2: connection refused)"
    assert hint.startswith("next:  specify a running node (-e HOST:PORT)")
    assert "`coordd dev`" in hint


def test_one_reachable_node_is_enough(coordctl, node) -> None:
    assert coordctl("status", "-e", f"{UNREACHABLE},{node.endpoint}").exit_code == 0


@pytest.mark.slow
def test_silent_node_does_not_delay_the_request(coordctl, node) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoints = f"127.0.0.1:{silent.getsockname()[1]},{node.endpoint}"
        assert coordctl("status", "-e", endpoints, "--timeout", "60s").exit_code == 0


def test_status_prefers_a_node_with_a_quorum(coordctl, node, second_node) -> None:
    node.responses["GetStatus"] = admin_pb2.GetStatusResponse(cluster_name="alone")
    second_node.responses["GetStatus"] = admin_pb2.GetStatusResponse(
        cluster_name="healthy", quorum=True
    )
    both = f"{node.endpoint},{second_node.endpoint}"
    assert coordctl("status", "-e", both).stdout.startswith("healthy: ")
    assert coordctl("status", "-e", node.endpoint).stdout.startswith("alone: ")


def test_one_nodes_refusal_is_not_the_clusters(coordctl, node, second_node) -> None:
    command = ("pause", "payments", "-e", f"{node.endpoint},{second_node.endpoint},{UNREACHABLE}")
    denied = PermissionDenied("no rule")
    node.responses["Pause"] = second_node.responses["Pause"] = [denied, admin_pb2.PauseResponse()]
    assert coordctl(*command).exit_code == 0
    node.responses["Pause"] = second_node.responses["Pause"] = denied
    assert coordctl(*command).exit_code == 3
    assert len(node.requests) == len(second_node.requests) == 2


def test_retry_on_another_node_keeps_the_request_id(coordctl, node, second_node) -> None:
    node.responses["Pause"] = second_node.responses["Pause"] = [
        grpc.StatusCode.UNAVAILABLE,
        admin_pb2.PauseResponse(),
    ]
    result = coordctl("pause", "payments", "-e", f"{node.endpoint},{second_node.endpoint}")
    assert result.exit_code == 0
    requests = node.requests + second_node.requests
    assert len(requests) == 2
    assert len({request.request_id for request in requests}) == 1
    assert len(requests[0].request_id) >= 16


def test_lost_response_reports_unknown_outcome_and_retry_command(coordctl, node) -> None:
    node.responses["Switchover"] = grpc.StatusCode.UNAVAILABLE
    result = coordctl("switchover", "payments", "--to", "b", "--timeout", "300ms")
    assert result.exit_code == 5
    error, hint = result.stderr.splitlines()
    assert error.startswith("error: the request may or may not have been applied")
    retry = f"--to b --timeout 300ms --request-id {node.requests[0].request_id}"
    assert hint == f"next:  coordctl switchover payments {retry}"


def test_the_request_id_that_was_given_is_used(coordctl, node) -> None:
    coordctl("pause", "payments", "--request-id", "request-7")
    assert node.requests[0].request_id == "request-7"


def test_lost_response_to_a_read_is_only_unavailable(coordctl, node) -> None:
    node.responses["Explain"] = grpc.StatusCode.UNAVAILABLE
    assert coordctl("explain", "payments", "--timeout", "300ms").exit_code == 4
    node.responses["Pause"] = grpc.StatusCode.UNAVAILABLE
    assert coordctl("pause", "payments", "--dry-run", "--timeout", "300ms").exit_code == 4


@pytest.mark.slow
def test_hung_node_is_skipped(coordctl, node, second_node) -> None:
    hung = threading.Event()
    try:
        node.responses["Explain"] = lambda _: hung.wait() and admin_pb2.ExplainResponse()
        endpoints = f"{node.endpoint},{second_node.endpoint}"
        assert coordctl("explain", "payments", "-e", endpoints, "--timeout", "3s").exit_code == 0
    finally:
        hung.set()


@pytest.mark.parametrize(("user", "sent"), [("", "54321@"), ("jörg", "j\\xf6rg@")])
def test_a_user_without_an_ascii_name_can_run_commands(coordctl, node, monkeypatch, user, sent):
    monkeypatch.setattr("os.getuid", lambda: 54321)
    names = dict.fromkeys(("LOGNAME", "USER", "LNAME", "USERNAME"), user)
    assert coordctl("pause", "payments", env=names).exit_code == 0
    assert node.metadata[0]["x-coord-actor"].startswith(sent)


def test_actor_and_token_are_sent_as_metadata(coordctl, node) -> None:
    coordctl("pause", "payments", "--token", "t0")
    (received,) = node.metadata
    assert received["x-coord-actor"].endswith(f"@{socket.gethostname()}")
    assert received["authorization"] == "Bearer t0"


@pytest.mark.parametrize(
    ("error", "args", "hint"),
    [
        (NotFound("no such group"), "switchover payment", "coordctl group list"),
        (NotFound("no such member"), "switchover payments --to x", "coordctl member list payments"),
        (Conflict("no member is eligible"), "switchover payments", "coordctl explain payments"),
        (
            Conflict("no owner; give it to a member with: coordctl failover payments --to MEMBER"),
            "switchover payments",
            "give it to a member with: coordctl failover payments --to MEMBER",
        ),
    ],
)
def test_an_error_names_the_next_command(coordctl, node, error, args, hint) -> None:
    node.responses["Switchover"] = error
    assert coordctl(*args.split()).stderr.splitlines()[-1] == f"next:  {hint}"


def test_unimplemented_rpc_is_treated_as_unavailable() -> None:
    empty = grpc.aio.Metadata()
    failure = grpc.aio.AioRpcError(grpc.StatusCode.UNIMPLEMENTED, empty, empty, "Method not found!")
    received = to_coord_error(failure, changing=True)
    assert isinstance(received, Unavailable)
    assert "upgrade every node" in received.message


@pytest.mark.slow
@pytest.mark.parametrize(
    ("second", "code"),
    [
        (Conflict("a switchover is in progress"), 5),
        (PermissionDenied("only operators may"), 5),
        (Conflict("rejected when it was applied", log_index=7), 3),
    ],
)
def test_only_the_log_can_reject_a_request_after_a_lost_answer(
    coordctl, node, second, code
) -> None:
    node.responses["Switchover"] = [grpc.StatusCode.UNAVAILABLE, second]
    result = coordctl("switchover", "payments")
    assert result.exit_code == code
    assert second.message in result.stderr


def test_a_reset_stream_leaves_the_outcome_unknown(coordctl, node) -> None:
    node.responses["Pause"] = grpc.StatusCode.INTERNAL
    result = coordctl("pause", "payments", "--timeout", "200ms")
    assert result.exit_code == 5
    assert "nothing was changed" not in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("args", ["member drain payments a", "node transfer-leader"])
def test_a_failure_while_waiting_for_the_effect_does_not_deny_the_change(
    coordctl, node, args
) -> None:
    drained = admin_pb2.DrainResponse(leaving=[{"group": "payments", "member": "a", "to": "b"}])
    node.responses["Drain"] = [drained, *[Unavailable("no leader")] * 5]
    node.responses["GetStatus"] = Unavailable("no leader")
    assert coordctl(*args.split(), "--timeout", "400ms").exit_code == 5


def test_a_current_answer_is_preferred_to_a_stale_one(coordctl, node, second_node) -> None:
    stale = admin_pb2.ListGroupsResponse(header={"staleness": {"cause": "x", "message": "cut off"}})
    node.responses["ListGroups"] = stale
    both = f"{node.endpoint},{second_node.endpoint}"
    assert "payments" in coordctl("group", "list", "-e", both).stdout
    assert coordctl("group", "list").stdout == "!! cut off\nThe groups are not known yet.\n"


@pytest.mark.parametrize("option", ["--token ", "--token="])
def test_the_retry_command_shows_no_token(option):
    hint = retry_command(f"{option}secret pause web".split(), "r")
    assert hint == f"coordctl {option}TOKEN pause web --request-id r"
