"""Tells the coordinator what a member has given up: single slots, or its whole session."""

import asyncio
from functools import partial
from itertools import groupby

from coord.api.v1 import member_pb2
from coord.client.lease.actions import SendClose, SendReleased
from coord.client.lease.tracker import LeaseTracker
from coord.client.runtime.change_signal import ChangeSignal
from coord.client.transport.hedged_streams import HedgedStreams
from coord.interfaces import Clock, MemberMs

RELEASE_BATCH_MS = 10
"""Minimum gap between Released messages. The first is sent at once, because a successor may be
waiting for it."""
SLOTS_PER_BATCH_MS = 200
"""The gap is 1 ms per this many owned slots if that is longer, because the node answers each
Released with the full list of owned slots."""
RELEASED_MAX = 1_000
"""Maximum slots per Released message: about 20 KB; nodes accept up to 256 KiB."""
CLOSE_TIMEOUT_MS = 1_000
"""How long to wait for Close to be confirmed. If it is lost, the slots move when the lease ends."""
CLOSE_REPEATS = 6
"""The pause after each is twice as long as the one before, so together they take a minute."""


class ReleaseSender:
    """Sends Released in batches, because one message per slot would overload the node. Keeps Close
    until it is confirmed."""

    def __init__(
        self, streams: HedgedStreams, clock: Clock, changes: ChangeSignal, tracker: LeaseTracker
    ) -> None:
        self._tracker = tracker
        self._streams = streams
        self._clock = clock
        self._changes = changes
        self.queued: list[SendReleased] = []
        """The next batch. Call `schedule` after adding to it."""
        self._timer: asyncio.TimerHandle | None = None
        self._sent_ms = MemberMs(0)
        self._pending_close: SendClose | None = None

    def schedule(self, *, owned: int) -> None:
        """`owned` is the number of slots that the member still has."""
        if self._timer is None:
            batch_ms = max(RELEASE_BATCH_MS, owned // SLOTS_PER_BATCH_MS)
            wait_s = max(0, self._sent_ms + batch_ms - self._clock.member_ms()) / 1000
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._send_batch)

    def cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _send_batch(self) -> None:
        self._timer, self._sent_ms = None, self._clock.member_ms()
        released, self.queued = self.queued, []
        expiry, valid_ms = self._tracker.expiry, self._tracker.valid_ms
        unrenewed_ms = partial(expiry.unrenewed_ms, self._sent_ms, valid_ms=valid_ms)
        for (session, stepping_down, age_ms), batch in groupby(
            released, lambda one: (one.session, one.stepping_down, unrenewed_ms(one.slot, one.term))
        ):
            terms = [member_pb2.SlotTerm(slot=one.slot, term=one.term) for one in batch]
            for start in range(0, len(terms), RELEASED_MAX):
                message = member_pb2.Released(
                    session_id=session,
                    slot_terms=terms[start : start + RELEASED_MAX],
                    stepping_down=stepping_down,
                )
                if age_ms:
                    message.unrenewed_for.FromMilliseconds(age_ms)
                self._streams.send(member_pb2.SessionRequest(released=message))

    def close_session(self, action: SendClose) -> None:
        self.queued.clear()  # Close releases all slots.
        self._pending_close = action
        self.send_pending_close()

    def send_pending_close(self) -> None:
        if self._pending_close is not None:
            close = member_pb2.Close(session_id=self._pending_close.session)
            self._streams.send(member_pb2.SessionRequest(close=close))

    def session_ended(self, session: bytes) -> None:
        if self._pending_close is not None and session == self._pending_close.session:
            self._pending_close = None

    async def wait_close_confirmed(self) -> bool:
        """Tries a second node after half of the time. Returns False if neither has confirmed."""
        if await self._changes.until(lambda: self._pending_close is None, CLOSE_TIMEOUT_MS // 2):
            return True
        self._streams.switch_node()
        return await self._changes.until(lambda: self._pending_close is None, CLOSE_TIMEOUT_MS // 2)

    async def repeat_close(self) -> None:
        """Tries further nodes, and any that accepts a connection again, until one confirms."""
        for repeat in range(CLOSE_REPEATS):
            self._streams.switch_node()
            wait_ms = CLOSE_TIMEOUT_MS << repeat
            if await self._changes.until(lambda: self._pending_close is None, wait_ms):
                return
