"""`coordctl watch` prints each change once, even across node failures."""

import json
import re
import signal
import subprocess
import sys
import threading

import grpc
import pytest
from google.protobuf import json_format

from coord.api.v1 import discovery_pb2
from coord.errors import NotFound, TooMuch

NOT_FOUND = NotFound("there is no group 'payments' (groups: none yet)")


def message(index, **fields):
    return json_format.ParseDict(
        {"header": {"node": f"n{index}"}, "index": index, **fields}, discovery_pb2.WatchResponse()
    )


def group(owner, term, **fields):
    slot = {"index": 0, "term": term, "owner": owner}
    return {"name": "payments", "generation": 1, "slots": [slot], **fields}


def transition(index, old, new, term, **fields):
    return {
        "index": index,
        "group": "payments",
        "at": "2026-03-02T03:12:44.220Z",
        "cause": "expired",
        "evidence": "no heartbeat for 3031 ms",
        "moves": [{"term": term, "old_owner": old, "new_owner": new}],
        "move_count": 1,
        "detect": "3.031s",
        "decide": "0.002s",
        "total": "3.033s",
        **fields,
    }


def strip_times(output):
    """Split into lines without their timestamps."""
    return [re.sub(r"^[\d:.]{12}  ", "", line) for line in output.splitlines()]


def test_failover_is_printed_when_decided_and_when_acknowledged(coordctl, node) -> None:
    move = transition(8, "a", "b", 2)
    node.responses["Watch"] = [
        [
            message(7, complete=True, groups=[group("a", 1)]),
            message(8, groups=[group("b", 2)], transitions=[move]),
            message(9, transitions=[{**move, "acknowledged": "0.009s", "total": "3.042s"}]),
            NOT_FOUND,
        ]
    ]
    result = coordctl("watch")
    assert strip_times(result.stdout) == [
        "payments  a is primary (term 1)",
        "payments  a -> b, term 2, expired: a sent no heartbeat for 3031 ms",
        "payments  b has taken over: 3.04 s (detect 3.03 s, decide 2 ms, acknowledged 9 ms)",
    ]
    assert "\n03:12:44.220  payments  a -> b" in result.stdout


def test_transition_without_successor_has_no_term(coordctl, node) -> None:
    left = transition(
        8, "a", "", 0, cause="closed", evidence="the member left; no member is eligible"
    )
    node.responses["Watch"] = [
        [
            message(7, complete=True, groups=[group("a", 1)]),
            message(8, groups=[group("", 1)], transitions=[left]),
            NOT_FOUND,
        ]
    ]
    last = strip_times(coordctl("watch").stdout)[-1]
    assert last == "payments  a -> nobody, closed: a left; no member is eligible"


@pytest.mark.slow
def test_resuming_on_another_node_neither_skips_nor_repeats(coordctl, node, second_node) -> None:
    node.responses["Watch"] = second_node.responses["Watch"] = [
        [message(7, complete=True, groups=[group("a", 1)]), grpc.StatusCode.UNAVAILABLE],
        [
            message(8, groups=[group("b", 2)], transitions=[transition(8, "a", "b", 2)]),
            TooMuch("slow"),
        ],
        [message(9, complete=True, groups=[group("b", 2)]), NOT_FOUND],
    ]
    result = coordctl("watch", "payments", "-e", f"{node.endpoint},{second_node.endpoint}")
    assert result.exit_code == 3
    indexes = sorted(request.after_index for request in node.requests + second_node.requests)
    assert indexes == [0, 7, 8]
    assert strip_times(result.stdout) == [
        "payments  a is primary (term 1)",
        "payments  a -> b, term 2, expired: a sent no heartbeat for 3031 ms",
    ]
    assert "lost the connection to n7" in result.stderr
    assert "resumed on n8" in result.stderr


def test_changes_without_a_transition_are_derived_from_group_state(coordctl, node) -> None:
    pause = {"reason": "migration", "actor": "anna"}
    moving = group("b", 5)
    moving["slots"][0]["moving_to"] = "c"
    node.responses["Watch"] = [
        [
            message(7, complete=True, groups=[group("a", 1)]),
            message(8, complete=True, groups=[group("b", 5, pause=pause)]),
            message(9, groups=[moving]),
            message(10, deleted_groups=["payments"]),
            NOT_FOUND,
        ]
    ]
    assert strip_times(coordctl("watch").stdout)[1:] == [
        "payments  paused by anna: migration",
        "payments  b is primary (term 5)",
        "payments  resumed",
        "payments  b is switching over to c",
        "payments  deleted",
    ]


def test_json_output_is_one_object_per_line(coordctl, node) -> None:
    node.responses["Watch"] = [[message(7, complete=True), message(8), NOT_FOUND]]
    lines = coordctl("watch", "-o", "json").stdout.splitlines()
    assert [json.loads(line)["index"] for line in lines] == ["7", "8"]


def test_unreachable_cluster_at_start_is_an_error(coordctl) -> None:
    assert coordctl("watch", "-e", "127.0.0.1:1").exit_code == 4


@pytest.mark.slow
def test_ctrl_c_exits_cleanly(node) -> None:
    done = threading.Event()
    node.responses["Watch"] = [
        [message(7, complete=True, groups=[group("a", 1)]), lambda _: done.wait()]
    ]
    # A test run in the background ignores SIGINT, and its children would inherit that.
    restore_sigint = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)"
    program = [sys.executable, "-c", f"{restore_sigint}; from coord.cli.main import main; main()"]
    with subprocess.Popen(
        [*program, "watch", "-e", node.endpoint],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert "a is primary" in process.stdout.readline()
        process.send_signal(signal.SIGINT)
        _, stderr = process.communicate(timeout=30)
        done.set()
    assert process.returncode == 0
    assert stderr.strip() == ""


def test_a_primary_that_stops_serving_is_reported_once(coordctl, node) -> None:
    def payments(state, detail=""):
        slots = [
            {"index": index, "term": 1, "owner": "a", "state": state, "state_detail": detail}
            for index in range(5)
        ]
        return [group("a", 1, slots=slots)]

    node.responses["Watch"] = [
        [
            message(7, complete=True, groups=payments("starting")),
            message(8, groups=payments("serving")),
            message(9, groups=payments("failing", "the disk is full")),
            message(10, groups=payments("serving")),
            NOT_FOUND,
        ]
    ]
    assert strip_times(coordctl("watch").stdout) == [
        "payments  5 slots on 1 member, 5 not served",
        "payments  a is failing: the disk is full",
        "payments  a serves again",
    ]
