"""Requests and reads on their way to the leader: sent again until they are answered or given up.

The same request id goes with every try, so the state machine does it once. Whoever leads next hears
of everything that is still open.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import islice

from coord.core.ids import NodeName
from coord.errors import CoordError, NotLeader, TooMuch

REQUESTS_MAX = 20_000
"""Requests that may wait at one node; also for its judge to be ready."""
UNDER_WAY_MAX = 64
"""Only the oldest so many are sent, the next as those are answered. The leader takes all that he is
sent in one step, some tenths of a ms each: thousands of members who join at once would keep him
silent until he is deposed, and then the next one."""
RESEND_MS = 1000
"""Whatever has no answer by then is sent again."""
DECLINED_MS = 100
"""Whoever said that he does not lead (any more) is asked again after so long, if no other leader is
known by then; then after twice as long, and so on. An election takes longer than the first pause;
asking at once would be thousands of messages."""


@dataclass(slots=True)
class _Request:
    command: bytes
    sent_to: NodeName | None = None
    sent_ms: int = 0
    sent: bool = False
    pause_ms: int = DECLINED_MS
    """How long to wait if this node declines (once more)."""


class Errands:
    def __init__(self) -> None:
        self._requests: dict[str, _Request] = {}
        self._barriers: dict[int, tuple[NodeName | None, int]] = {}
        """Reads that wait: to whom the token was sent, and when."""
        self.resend_ms = RESEND_MS

    def __bool__(self) -> bool:
        return bool(self._requests or self._barriers)

    def submit(self, request_id: str, command: bytes) -> None:
        if len(self._requests) >= REQUESTS_MAX:
            raise TooMuch(f"{REQUESTS_MAX} requests wait at this node")
        self._requests[request_id] = _Request(command)

    def forget(self, request_id: str) -> bool:
        """Stops asking. True: it was sent, and may yet happen."""
        request = self._requests.pop(request_id, None)
        return request is not None and request.sent

    def confirm(self, token: int) -> None:
        self._barriers[token] = (None, 0)

    def passed(self, tokens: Iterable[int]) -> None:
        for token in tokens:
            self._barriers.pop(token, None)

    @property
    def open(self) -> list[str]:
        return list(self._requests)

    def declined(self, request_id: str, error: CoordError, now_ms: int) -> bool:
        """The asked node did nothing. True: that is the answer. Else another one may lead now."""
        request = self._requests.get(request_id)
        if request is None:
            return False
        if isinstance(error, NotLeader):
            request.sent_ms = now_ms - self.resend_ms + request.pause_ms
            request.pause_ms = min(2 * request.pause_ms, self.resend_ms)
            return False
        del self._requests[request_id]
        return True

    def due_in_ms(self, leader: NodeName, now_ms: int) -> int:
        """When this leader should hear something, perhaps once more. There must be something."""
        oldest_ms = now_ms
        for request in islice(self._requests.values(), UNDER_WAY_MAX):
            if request.sent_to != leader:
                return 0
            oldest_ms = min(oldest_ms, request.sent_ms)
        for sent_to, sent_ms in self._barriers.values():
            if sent_to != leader:
                return 0
            oldest_ms = min(oldest_ms, sent_ms)
        return max(0, oldest_ms + self.resend_ms - now_ms)

    def requests_due(self, leader: NodeName, now_ms: int) -> list[tuple[str, bytes]]:
        """What this leader should hear now."""
        due = []
        for request_id, request in islice(self._requests.items(), UNDER_WAY_MAX):
            if request.sent_to == leader and now_ms - request.sent_ms < self.resend_ms:
                continue
            if request.sent_to != leader:
                request.pause_ms = DECLINED_MS
            request.sent_to, request.sent_ms, request.sent = leader, now_ms, True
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


def not_leading() -> CoordError:
    return NotLeader("this node does not lead the cluster (any more)")
