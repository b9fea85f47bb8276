"""coordctl retries when a node answers RESOURCE_EXHAUSTED, and waits for slow nodes."""

import threading

import pytest

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.errors import NotFound, TooMuch

OVERLOADED = TooMuch("this node is overloaded")


@pytest.mark.slow
def test_a_change_is_retried_with_the_same_request_id(coordctl, node):
    node.responses["Pause"] = [OVERLOADED, OVERLOADED, None]
    assert coordctl("pause", "payments").exit_code == 0
    assert len(node.requests) == 3
    assert len({request.request_id for request in node.requests}) == 1


def test_at_the_timeout_the_refusal_is_the_error(coordctl, node):
    node.responses["Pause"] = OVERLOADED
    result = coordctl("pause", "payments", "--timeout", "500ms")
    assert result.exit_code == 3
    assert OVERLOADED.message in result.stderr


def test_a_limit_that_the_log_has_recorded_is_not_retried(coordctl, node):
    node.responses["Pause"] = TooMuch("the cluster is full", log_index=7)
    assert coordctl("pause", "payments").exit_code == 3
    assert len(node.requests) == 1


def test_a_watch_starts_when_the_node_has_capacity(coordctl, node):
    first = discovery_pb2.WatchResponse(index=7)
    node.responses["Watch"] = [[OVERLOADED], [first, NotFound("the end")]]
    assert '"index": "7"' in coordctl("watch", "-o", "json").stdout


@pytest.mark.slow
def test_a_slow_answer_counts_after_the_next_node_was_asked(coordctl, node, second_node):
    first, next_asked, ended = threading.Lock(), threading.Event(), threading.Event()

    def answer(_):
        if first.acquire(blocking=False):
            next_asked.wait()
        else:
            next_asked.set()
            ended.wait()
        return admin_pb2.GetStatusResponse(cluster_name="slow", quorum=True)

    node.responses["GetStatus"] = second_node.responses["GetStatus"] = answer
    try:
        result = coordctl("status", "-e", f"{node.endpoint},{second_node.endpoint}")
    finally:
        next_asked.set()
        ended.set()
    assert result.stdout.startswith("slow: "), result.stderr
