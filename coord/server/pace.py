"""A member that sends too much is read more slowly, and nobody else notices.

What a member needs is known: three heartbeats for each lease. So a connection may send several
times that for each live session that it carries. Whatever goes beyond waits unread in its
connection, until the sender's side is full and it has to wait, too. Sessions that are opened and
ended over and over cost log entries, and are counted for the identity behind all its connections.

Refusing would be worse: the client would come back at once, and a fault in one program would cost
its healthy neighbours on the same connection their roles.
"""

import logging
from collections.abc import Callable
from typing import Final

from coord.ports import Clock
from coord.server.access import Caller, Doorkeeper

log = logging.getLogger(__name__)

BEATS_PER_S: Final = 60
"""For each session, unless it was told to send more: three in the shortest lease, of 100 ms, and
each twice where answers are late."""
BURST_S: Final = 5.0
"""So much may come at once: a connection that was cut off for a moment, or a busy machine."""
TELL_EVERY_S: Final = 60.0
REST_MAX_S: Final = 1.0
"""Then it is looked again: sessions may have come."""


class Pace:
    """Of one connection."""

    def __init__(
        self,
        clock: Clock,
        keeper: Doorkeeper,
        caller: Caller,
        sessions: Callable[[], int],
        heartbeat_ms: int = 0,
    ) -> None:
        """`sessions`: how many live ones it carries. Asked only when there is a doubt.
        `heartbeat_ms`: as configured."""
        self._each_per_s = max(BEATS_PER_S, 3000 // heartbeat_ms if heartbeat_ms else 0)
        self._clock = clock
        self._keeper = keeper
        self._caller = caller
        self._sessions = sessions
        self._left = BURST_S * BEATS_PER_S
        self._since_s = clock.engine_s()
        self._told_s = -TELL_EVERY_S

    def rest_s(self, beats: int) -> float:
        """For how long nothing more is to be read after a message with so many heartbeats, or with
        something else."""
        if not beats:
            return self._told(self._keeper.owed_s(self._caller))
        self._left -= beats
        if self._left >= 0:
            return 0.0
        now_s = self._clock.engine_s()
        per_s = self._each_per_s * max(1, self._sessions())
        self._left = min(self._left + (now_s - self._since_s) * per_s, BURST_S * per_s)
        self._since_s = now_s
        if self._left >= 0:
            return 0.0
        return self._told(-self._left / per_s)

    def _told(self, rest_s: float) -> float:
        now_s = self._clock.engine_s()
        if rest_s and now_s - self._told_s >= TELL_EVERY_S:
            self._told_s = now_s
            log.warning(
                "a member sends too much and is read more slowly",
                extra={"identity": self._caller.identity},
            )
        return min(rest_s, REST_MAX_S)
