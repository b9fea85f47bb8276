"""Any node will do; nothing is done twice; and what is in doubt is said to be."""

import socket
import threading

import grpc
import pytest

from coord.api.v1 import admin_pb2
from coord.cli.rpc.client import meant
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

NOBODY = "127.0.0.1:1"


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (CoordError("a defect of coord"), 1),
        (NotFound("there is no group 'x' (groups: payments)"), 3),
        (AlreadyExists("taken"), 3),
        (Conflict("no standby of 'payments' is fit"), 3),
        (InvalidArgument("lease must be longer"), 3),
        (PermissionDenied("only operators may"), 3),
        (OutcomeUnknown("no majority confirmed it in time"), 5),
    ],
)
def test_each_family_of_errors_has_its_exit_code(coordctl, node, error, code) -> None:
    node.answers["Pause"] = error
    result = coordctl("pause", "payments", "--timeout", "200ms")
    assert result.exit_code == code
    assert error.message in result.stderr
    assert result.stdout == ""


def test_without_a_majority_nothing_happened_and_the_exit_code_says_so(coordctl, node) -> None:
    node.answers["Pause"] = Unavailable("no majority of nodes answers")
    result = coordctl("pause", "payments", "--timeout", "400ms")
    assert result.exit_code == 4
    assert result.stderr == "error: no majority of nodes answers\nnext:  coordctl status\n"


def test_an_election_is_waited_out(coordctl, node) -> None:
    node.answers["Pause"] = [Unavailable("no leader"), admin_pb2.PauseResponse()]
    assert coordctl("pause", "payments").exit_code == 0


def test_unreachable_nodes_are_told_with_what_to_do(coordctl) -> None:
    result = coordctl("status", "-e", f"{NOBODY},127.0.0.1:2")
    assert result.exit_code == 4
    error, following = result.stderr.splitlines()
    assert error == "error: no node answers (127.0.0.1:1, 127.0.0.1:2: connection refused)"
    assert following.startswith("next:  name a node that runs (-e HOST:PORT)")


def test_one_node_that_answers_is_enough(coordctl, node) -> None:
    assert coordctl("status", "-e", f"{NOBODY},{node.endpoint}").exit_code == 0


def test_a_node_that_accepts_and_then_says_nothing_delays_nobody(coordctl, node) -> None:
    with socket.create_server(("127.0.0.1", 0)) as deaf:
        endpoints = f"127.0.0.1:{deaf.getsockname()[1]},{node.endpoint}"
        assert coordctl("status", "-e", endpoints, "--timeout", "60s").exit_code == 0


def test_a_node_that_is_shut_out_does_not_speak_for_a_cluster_that_is_well(
    coordctl, node, second_node
) -> None:
    node.answers["GetStatus"] = admin_pb2.GetStatusResponse(cluster_name="alone")
    second_node.answers["GetStatus"] = admin_pb2.GetStatusResponse(cluster_name="well", quorum=True)
    both = f"{node.endpoint},{second_node.endpoint}"
    assert coordctl("status", "-e", both).stdout.startswith("well: ")
    assert coordctl("status", "-e", node.endpoint).stdout.startswith("alone: ")


def test_a_change_is_asked_for_again_elsewhere_under_the_same_request_id(
    coordctl, node, second_node
) -> None:
    node.answers["Pause"] = second_node.answers["Pause"] = [
        grpc.StatusCode.UNAVAILABLE,
        admin_pb2.PauseResponse(),
    ]
    result = coordctl("pause", "payments", "-e", f"{node.endpoint},{second_node.endpoint}")
    assert result.exit_code == 0
    asked = node.asked + second_node.asked
    assert len(asked) == 2
    assert len({request.request_id for request in asked}) == 1
    assert len(asked[0].request_id) >= 16


def test_a_lost_answer_leaves_it_open_and_tells_how_to_ask_again(coordctl, node) -> None:
    node.answers["Switchover"] = grpc.StatusCode.UNAVAILABLE
    result = coordctl("switchover", "payments", "--to", "b", "--timeout", "300ms")
    assert result.exit_code == 5
    error, following = result.stderr.splitlines()
    assert error.startswith("error: it may or may not have happened")
    again = f"--to b --timeout 300ms --request-id {node.asked[0].request_id}"
    assert following == f"next:  coordctl switchover payments {again}"


def test_the_request_id_that_was_given_is_used(coordctl, node) -> None:
    coordctl("pause", "payments", "--request-id", "wish-7")
    assert node.asked[0].request_id == "wish-7"


def test_a_lost_answer_to_a_question_leaves_nothing_open(coordctl, node) -> None:
    node.answers["Explain"] = grpc.StatusCode.UNAVAILABLE
    assert coordctl("explain", "payments", "--timeout", "300ms").exit_code == 4
    node.answers["Pause"] = grpc.StatusCode.UNAVAILABLE
    assert coordctl("pause", "payments", "--dry-run", "--timeout", "300ms").exit_code == 4


def test_a_hung_node_is_left_for_the_next_one(coordctl, node, second_node) -> None:
    hung = threading.Event()
    try:
        node.answers["Explain"] = lambda _: hung.wait() and admin_pb2.ExplainResponse()
        endpoints = f"{node.endpoint},{second_node.endpoint}"
        assert coordctl("explain", "payments", "-e", endpoints, "--timeout", "3s").exit_code == 0
    finally:
        hung.set()


def test_the_audit_log_hears_who_it_was(coordctl, node) -> None:
    coordctl("pause", "payments", "--token", "t0")
    (told,) = node.metadata
    assert told["x-coord-actor"].endswith(f"@{socket.gethostname()}")
    assert told["authorization"] == "Bearer t0"


@pytest.mark.parametrize(
    ("error", "words", "following"),
    [
        (NotFound("no such group"), "switchover payment", "coordctl group list"),
        (NotFound("no such member"), "switchover payments --to x", "coordctl member list payments"),
        (Conflict("nobody is fit"), "switchover payments", "coordctl explain payments"),
        (
            Conflict("no owner; give it to a member with: coordctl failover payments --to MEMBER"),
            "switchover payments",
            "give it to a member with: coordctl failover payments --to MEMBER",
        ),
    ],
)
def test_an_error_names_the_next_command(coordctl, node, error, words, following) -> None:
    node.answers["Switchover"] = error
    assert coordctl(*words.split()).stderr.splitlines()[-1] == f"next:  {following}"


def test_a_node_that_is_too_old_for_a_command_leaves_it_to_the_others() -> None:
    nothing = grpc.aio.Metadata()
    failure = grpc.aio.AioRpcError(
        grpc.StatusCode.UNIMPLEMENTED, nothing, nothing, "Method not found!"
    )
    told = meant(failure, changing=True)
    assert isinstance(told, Unavailable)
    assert "upgrade every node" in told.message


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
    node.answers["Switchover"] = [grpc.StatusCode.UNAVAILABLE, second]
    result = coordctl("switchover", "payments")
    assert result.exit_code == code
    assert second.message in result.stderr


@pytest.mark.parametrize(
    "answer",
    [
        Unavailable(
            "node 'n1' reaches no majority of the cluster; nothing was changed: try another"
        ),
        Unavailable("the leader 'n1' was lost before it answered"),
        grpc.StatusCode.INTERNAL,
    ],
)
def test_old_nodes_and_reset_streams_leave_the_outcome_unknown(coordctl, node, answer) -> None:
    node.answers["Pause"] = answer
    result = coordctl("pause", "payments", "--timeout", "200ms")
    assert result.exit_code == 5
    assert "nothing was changed" not in result.stderr


@pytest.mark.parametrize("words", ["member drain payments a", "node transfer-leader"])
def test_a_failure_while_waiting_for_the_effect_does_not_deny_the_change(
    coordctl, node, words
) -> None:
    drained = admin_pb2.DrainResponse(leaving=[{"group": "payments", "member": "a", "to": "b"}])
    node.answers["Drain"] = [drained, *[Unavailable("no leader")] * 5]
    node.answers["GetStatus"] = Unavailable("no leader")
    assert coordctl(*words.split(), "--timeout", "400ms").exit_code == 5
