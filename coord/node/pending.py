"""Requests and read barriers for the leader, resent until they are answered or time out.

Every attempt carries the same request id, so the state machine applies the request once. A new
leader is sent everything that is still pending.

This module also decides what a failed request may claim: "nothing was changed" only if every copy
that this node sent was declined.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import islice

from coord.core.ids import LogIndex, NodeName
from coord.engine.window import MIN_BYTES, SLOWEST_BYTES_PER_S
from coord.errors import CoordError, NotLeader, OutcomeUnknown, TooMuch, Unavailable

REQUESTS_MAX = 20_000
"""Requests that may be pending at one node, and that a leader queues until it is active."""
IN_FLIGHT_MAX = 64
"""Only this many of the oldest requests are sent; others follow as those are answered. The leader
handles all that it receives in one step, at a few tenths of a ms each. Thousands of members joining
at once would stall it until it loses leadership, and then stall its successor."""
RESEND_MS = 1000
"""A request without an answer is resent at this interval. A large one also gets the time that it
and the large ones before it need on a slow link, as each copy would become another log entry."""
DECLINED_MS = 100
"""After a NotLeader answer, the same node is retried after this delay, which doubles each time,
unless another leader is known by then. An election takes longer than the first delay, and retrying
at once would send thousands of messages."""


@dataclass(slots=True)
class _Request:
    command: bytes
    sent_to: NodeName | None = None
    sent_ms: int = 0
    unanswered: int = 0
    """Copies that were sent and not declined. Each may be in a log."""
    pause_ms: int = DECLINED_MS
    """The delay after the next NotLeader answer."""


class PendingRequests:
    """The requests and read barriers of this node's callers that have no answer yet."""

    def __init__(self) -> None:
        self._requests: dict[str, _Request] = {}
        self._in_doubt: dict[str, int] = {}
        """`unanswered` of the latest requests that ended as OutcomeUnknown, for their retries."""
        self._barriers: dict[int, tuple[NodeName | None, int]] = {}
        """Pending read barriers by token: (node that it was sent to, time of sending)."""
        self._confirmed: dict[int, LogIndex] = {}
        """Those of them that pass without an entry, once this index is applied."""
        self.resend_ms = RESEND_MS

    def __bool__(self) -> bool:
        return bool(self._requests or self._barriers)

    @property
    def request_count(self) -> int:
        return len(self._requests)

    def submit(self, request_id: str, command: bytes, *, applied: bool = False) -> None:
        """`applied`: the state already has an outcome for this request id."""
        earlier = self._requests.get(request_id)
        unanswered = earlier.unanswered if earlier else self._in_doubt.get(request_id, int(applied))
        if earlier is None and len(self._requests) >= REQUESTS_MAX:
            full = f"{REQUESTS_MAX} requests are already pending at this node"
            raise outcome_unknown(request_id, full) if unanswered else TooMuch(full)
        self._in_doubt.pop(request_id, None)
        self._requests[request_id] = _Request(command, unanswered=unanswered)

    def forget(self, request_id: str) -> bool:
        """Stops sending. True: a copy may be in a log."""
        self._in_doubt.pop(request_id, None)
        request = self._requests.pop(request_id, None)
        return request is not None and request.unanswered > 0

    def give_up(self, request_id: str, node: NodeName, cause: str = "") -> CoordError:
        """Stops sending a request that timed out at `node`. Returns the error for its caller."""
        if self._abandon(request_id):
            return outcome_unknown(request_id, cause or "no majority confirmed the request in time")
        return no_majority(node, cause)

    def _abandon(self, request_id: str) -> bool:
        """As `forget`, but a retry inherits the unanswered copies."""
        request = self._requests.pop(request_id, None)
        if request is not None and request.unanswered:
            self._in_doubt[request_id] = request.unanswered
            if len(self._in_doubt) > REQUESTS_MAX:
                del self._in_doubt[next(iter(self._in_doubt))]
        return request_id in self._in_doubt

    def add_barrier(self, token: int) -> None:
        self._barriers[token] = (None, 0)

    def remove_barriers(self, tokens: Iterable[int]) -> None:
        for token in tokens:
            self._barriers.pop(token, None)
            self._confirmed.pop(token, None)

    def confirm_barriers(self, tokens: Iterable[int], index: LogIndex) -> None:
        """The first answer stays unless a later leader's log is shorter. Otherwise a node that
        lags by more than RESEND_MS would never pass."""
        for token in self._barriers.keys() & tokens:
            self._confirmed[token] = min(index, self._confirmed.get(token, index))

    def take_passed(self, applied: LogIndex) -> tuple[int, ...]:
        passed = tuple(token for token, index in self._confirmed.items() if index <= applied)
        self.remove_barriers(passed)
        return passed

    @property
    def request_ids(self) -> list[str]:
        return list(self._requests)

    def on_declined(self, request_id: str, error: CoordError, now_ms: int) -> CoordError | None:
        """A node declined one copy. Returns the error for the caller; None: it is sent again."""
        request = self._requests.get(request_id)
        if request is None:
            return None
        request.unanswered = max(0, request.unanswered - 1)
        if isinstance(error, NotLeader):
            request.sent_ms = now_ms - self.resend_ms + request.pause_ms
            request.pause_ms = min(2 * request.pause_ms, self.resend_ms)
            return None
        if self._abandon(request_id):
            why = f"one attempt got no answer and another was declined ({error.message})"
            return outcome_unknown(request_id, why)
        return error

    def due_in_ms(self, leader: NodeName, now_ms: int) -> int:
        """Time until something must be sent or resent to this leader. Must not be empty."""
        oldest_ms = now_ms
        for request in islice(self._requests.values(), IN_FLIGHT_MAX):
            if request.sent_to != leader:
                return 0
            oldest_ms = min(oldest_ms, request.sent_ms)
        for sent_to, sent_ms in self._barriers.values():
            if sent_to != leader:
                return 0
            oldest_ms = min(oldest_ms, sent_ms)
        return max(0, oldest_ms + self.resend_ms - now_ms)

    def requests_due(self, leader: NodeName, now_ms: int) -> list[tuple[str, bytes]]:
        """The requests to send to this leader now. Marks them as sent."""
        due, transfer_ms = [], 0
        for request_id, request in islice(self._requests.items(), IN_FLIGHT_MAX):
            if is_large := len(request.command) > MIN_BYTES:
                transfer_ms += 1000 * len(request.command) // SLOWEST_BYTES_PER_S
            if request.sent_to == leader and now_ms - request.sent_ms < self.resend_ms:
                continue
            if request.sent_to != leader:
                request.pause_ms = DECLINED_MS
            request.sent_to, request.sent_ms = leader, now_ms + (transfer_ms if is_large else 0)
            request.unanswered += 1
            due.append((request_id, request.command))
        return due

    def barriers_due(self, leader: NodeName, now_ms: int) -> list[int]:
        due = [
            token
            for token, (sent_to, sent_ms) in self._barriers.items()
            if sent_to != leader or now_ms - sent_ms >= self.resend_ms
        ]
        self._barriers.update(dict.fromkeys(due, (leader, now_ms)))
        return due


def not_leader() -> CoordError:
    return NotLeader("this node is not the leader")


def no_majority(node: NodeName, cause: str = "") -> Unavailable:
    """The error for an uncommitted change, with any known `cause`."""
    if cause:
        return Unavailable(f"{cause}; nothing was changed: try again later", node=node)
    return Unavailable(
        f"node '{node}' got no majority of the cluster in time; nothing was changed: try another "
        "node",
        node=node,
    )


def outcome_unknown(request_id: str, why: str) -> OutcomeUnknown:
    return OutcomeUnknown(
        f"{why}; it may have happened: try again with the same request id", request_id=request_id
    )
