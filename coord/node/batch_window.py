"""Decides when a node sends its new requests to the leader.

A round of replication costs several times as much as one request in it. gRPC hands over one call
per iteration of the event loop, so without a delay nearly every request would get its own round.
"""

from coord.node.pending import IN_FLIGHT_MAX

CONCURRENT_MIN = 8
"""With fewer unanswered requests, waiting would cost more time than it saves."""
GAP_MS = 5
"""A batch is sent when no further request has arrived for this long."""
WAIT_MAX_MS = 20
"""The longest that a request waits for others."""


class BatchWindow:
    """The time during which concurrent requests are collected."""

    def __init__(self) -> None:
        self.due_ms: int | None = None
        """When the collected requests must be sent; None: there are none."""
        self._latest_ms = 0

    def on_request(self, unanswered: int, now_ms: int) -> None:
        """`unanswered` includes the new request."""
        if unanswered >= IN_FLIGHT_MAX:  # The batch cannot grow.
            self.due_ms = None
        elif self.due_ms is not None:
            self.due_ms = min(now_ms + GAP_MS, self._latest_ms)
        elif unanswered >= CONCURRENT_MIN:
            self.due_ms, self._latest_ms = now_ms + GAP_MS, now_ms + WAIT_MAX_MS

    def close_if_due(self, now_ms: int) -> None:
        if self.due_ms is not None and now_ms >= self.due_ms:
            self.due_ms = None

    @property
    def is_open(self) -> bool:
        return self.due_ms is not None
