"""Whether a member is in contact with the cluster, and if not, why."""

from asyncio.tasks import sleep
from collections.abc import Callable

from coord.client.lease.tracker import LeaseTracker
from coord.client.records import ConnectionStatus
from coord.client.transport.pool import ChannelPool
from coord.errors import CoordError, Rejected
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

CHECK_S = 1.0
"""A loss is logged when two checks in a row find it, so moving to another node is not."""
REMINDER_MS = 60_000
"""How often a cause of one kind is logged while it lasts."""
NO_ANSWER = "no answer"


class ConnectionMonitor:
    """Only observes: nothing about the lease depends on it."""

    def __init__(
        self, name: str, tracker: LeaseTracker, pool: ChannelPool, leaving: Callable[[], bool]
    ) -> None:
        self._name = name
        self._tracker = tracker
        self._pool = pool
        self._leaving = leaving
        self._has_joined = False
        self._kind = ""
        """What sort of failure `_cause` is. The texts differ from node to node."""
        self._cause = ""
        """The latest failure since the cluster last confirmed the session."""
        self._silence = self._unanswered(NO_ANSWER)

    def confirmed(self) -> None:
        """The session was opened or renewed."""
        self._has_joined, self._kind, self._cause = True, "", ""

    def failed(self, error: CoordError) -> None:
        """A request for a session, or a stream, has failed."""
        if isinstance(error, Rejected):
            self.interrupted(error.reason, str(error))
        else:
            self.interrupted("", self._unanswered(str(error)))

    def interrupted(self, kind: str, cause: str) -> None:
        self._kind, self._cause = kind, cause

    def status(self) -> ConnectionStatus:
        """May be called from any thread."""
        if self._leaving():
            return ConnectionStatus("closed", "the member was closed")
        cause, lease = self._cause, self._tracker.lease()
        if not self._has_joined:
            return ConnectionStatus("joining", cause or self._silence)
        if lease is None:
            cause = cause or "the member rejoins when its work has stopped"
        elif self._pool.clock.member_ms() >= lease.ends_ms and not self._is_renewed_by_thread():
            cause = cause or self._silence
        return ConnectionStatus("reconnecting" if cause else "connected", cause)

    def _is_renewed_by_thread(self) -> bool:
        latest, now = self._tracker.latest_authority(), self._pool.clock.member_ms()
        return latest is not self._tracker.authority and now < latest.until_ms

    async def log_losses(self) -> None:
        """Runs until the member leaves."""
        logged_ms: dict[str, int] = {}
        status = self.status()
        while True:
            await sleep(CHECK_S)
            before, status = status, self.status()
            if status.state == "closed":
                return
            if status.state == "connected":
                if logged_ms:
                    log.info("%s is connected", self._name)
                logged_ms.clear()
            elif before.state != "connected":
                now = self._pool.clock.member_ms()
                if self._kind not in logged_ms or now - logged_ms[self._kind] >= REMINDER_MS:
                    logged_ms[self._kind] = now
                    what = "disconnected" if self._has_joined else "not in the group yet"
                    log.warning("%s is %s and keeps trying: %s", self._name, what, status.cause)

    def _unanswered(self, last: str) -> str:
        return (
            f"no node has confirmed its session (tried {', '.join(self._pool.endpoints)}; "
            f"last: {last}); are more than half of the nodes running?"
        )
