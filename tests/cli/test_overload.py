"""coordctl retries when a node answers RESOURCE_EXHAUSTED."""

import pytest

from coord.api.v1 import discovery_pb2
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
