"""Renews a primary's lease from other threads while the application blocks its event loop.

These are ordinary heartbeats, so the rules in `lease/tracker.py` hold. They only keep terms:
accepting and releasing one is left to the loop. When they end or fail, the lease runs out, and
`callbacks/overdue.py` ends the process before that if its work is running. A standby sends none, so
that its session expires and it is not given a slot.
"""

import _thread
import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from weakref import WeakValueDictionary

from coord.api.v1 import member_pb2
from coord.client.callbacks.processes import Process
from coord.client.callbacks.stacks import thread_stack
from coord.client.callbacks.watchdog import CHECK_MS, watchdog
from coord.client.interruptions.stalls import WARN_EVERY_MS
from coord.client.lease.tracker import LeaseTracker
from coord.client.runtime.lateness import LatenessMeter
from coord.client.runtime.timers import lateness_meter
from coord.client.transport.stream import StreamFactory
from coord.interfaces import MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

BLOCKED_MS = 300
"""A loop that has run none of the SDK's code for this long, or a tenth of the lease, is blocked."""
IDLE_MS = 500
"""The longest time between two checks."""
ATTEMPTS_PER_LEASE = 12
"""While there is no answer, one node after the other is tried at this rate."""
CALLS_MAX = 256
"""While this many of a loop's attempts are unanswered, no further thread is started."""


class ThreadRenewer:
    """One for each member."""

    def __init__(
        self,
        name: str,
        tracker: LeaseTracker,
        pool: StreamFactory,
        *,
        endpoint: Callable[[], str | None],
        status: Callable[[], member_pb2.Beat | None],
        resume: Callable[[member_pb2.HeartbeatResponse], None],
        on_renewed: Callable[[], None],
    ) -> None:
        """Other threads call `endpoint` for the member's node, and `status` for the content of a
        heartbeat, or None to send none. The loop calls `resume` as soon as it runs again."""
        self._name, self._tracker, self._pool = name, tracker, pool
        self._endpoint, self._status, self._resume = endpoint, status, resume
        self._on_renewed = on_renewed
        self._watch = _LoopWatch.of(lateness_meter(pool.clock))
        self._next_endpoint: str | None = None
        self._attempt_at = MemberMs(0)
        self._resuming = False
        self._response = member_pb2.HeartbeatResponse()

    def start(self) -> None:
        """The member has got a slot."""
        self._watch.add(self, self._tracker.lease_ms)

    def stop(self) -> None:
        self._watch.remove(self)

    def renew_if_due(self, blocked_ms: int) -> None:
        """For the watchdog's thread. It does not wait."""
        tracker, now = self._tracker, self._pool.clock.member_ms()
        authority, lease_ms = tracker.latest_authority(), tracker.lease_ms
        left_ms = authority.until_ms - now
        # The first heartbeat is later than the others, because the loop may yet send it.
        if left_ms > (lease_ms // 2 if authority is tracker.authority else lease_ms * 2 // 3):
            return
        self._queue_resume()
        # A loop that returns at the last moment needs half of a lease to go on undisturbed.
        covered_ms = blocked_ms + max(0, left_ms - lease_ms // 2)
        if left_ms <= 0 or covered_ms >= tracker.release_timeout_ms or now < self._attempt_at:
            return
        if len(self._watch.calls) < CALLS_MAX:
            self._attempt_at = now + lease_ms // ATTEMPTS_PER_LEASE
            _thread.start_new_thread(self._renew, (left_ms / 1000,))

    def _renew(self, timeout_s: float) -> None:
        tracker, clock = self._tracker, self._pool.clock
        beat, sent = self._status(), tracker.begin_renewal(clock.member_ms())
        if beat is None or sent is None:
            return
        beat.session_id, beat.sequence = sent.session, sent.sequence
        caller = self._pool.blocking_caller(self._next_endpoint or self._endpoint())
        endpoint, *others = caller.endpoints
        self._next_endpoint = others[0] if others else None
        self._watch.calls.add(thread := threading.get_ident())
        try:
            response = caller.call(endpoint, member_pb2.HeartbeatRequest(beat=beat), timeout_s)
        finally:
            self._watch.calls.discard(thread)
        if response is None or response.ack.sequence < sent.sequence:
            return
        owned = {entry.slot: entry.term for entry in response.roles.owned}
        tracker.finish_renewal(clock.member_ms(), sent, response.roles.index, owned)
        self._next_endpoint, self._response = endpoint, response
        self._on_renewed()
        self._queue_resume()
        self._watch.warn(clock.member_ms(), self._name, tracker.release_timeout_ms)

    def _queue_resume(self) -> None:
        """It runs ahead of the loop's timers and sockets. So if the lease has ended, work that
        waits for those is cancelled before its next step."""
        if not self._resuming:
            self._resuming = True
            with suppress(RuntimeError):  # The loop is closed.
                self._watch.loop.call_soon_threadsafe(self._resume_in_loop)

    def _resume_in_loop(self) -> None:
        self._resuming, self._next_endpoint = False, None
        response, self._response = self._response, member_pb2.HeartbeatResponse()
        self._resume(response)


class _LoopWatch:
    """The primaries of one loop. While that runs, a check does not depend on their number."""

    def __init__(self, meter: LatenessMeter) -> None:
        self.loop = asyncio.get_running_loop()
        self.calls: set[int] = set()
        self._thread = threading.get_ident()
        self._meter = meter
        self._renewers: dict[ThreadRenewer, None] = {}
        self._lease_ms = 0
        """The shortest."""
        self._was_blocked = False
        self._warn_at = MemberMs(0)

    @staticmethod
    def of(meter: LatenessMeter) -> "_LoopWatch":
        key = (id(asyncio.get_running_loop()), id(meter))
        return _watches.setdefault(key, _LoopWatch(meter))

    def add(self, renewer: ThreadRenewer, lease_ms: int) -> None:
        if not self._renewers or lease_ms < self._lease_ms:
            self._lease_ms = lease_ms
            watchdog.watch(self)
        self._renewers[renewer] = None

    def remove(self, renewer: ThreadRenewer) -> None:
        self._renewers.pop(renewer, None)
        if not self._renewers:
            watchdog.forget(self)

    def check(self, elapsed_ms: int) -> int | None:
        """See `watchdog.Watched`."""
        if self.loop.is_closed():
            return None
        blocked_ms = self._meter.blocked_ms() if self.loop.is_running() else 0
        wait_ms = min(BLOCKED_MS, self._lease_ms // 10) - blocked_ms
        # After a stop of the whole process, this thread may run before the loop does.
        was_blocked, self._was_blocked = self._was_blocked, wait_ms <= 0
        if wait_ms > 0:
            return wait_ms if blocked_ms > CHECK_MS else min(IDLE_MS, self._lease_ms // 6)
        if was_blocked:
            for renewer in self._renewers.copy():
                renewer.renew_if_due(blocked_ms)
        return CHECK_MS

    def processes(self) -> list[Process]:
        return []

    def warn(self, now: MemberMs, name: str, timeout_ms: int) -> None:
        if now >= self._warn_at and self._was_blocked:
            self._warn_at = now + WARN_EVERY_MS
            log.warning(
                "%s: the event loop is blocked. The member keeps its lease for the release timeout "
                "of %d ms. Move this call to coord.run_blocking:\n%s",
                *(name, timeout_ms, thread_stack(self._thread)),
            )


_watches: WeakValueDictionary[tuple[int, int], _LoopWatch] = WeakValueDictionary()
"""By the ids of loop and meter, which a watch keeps alive."""
