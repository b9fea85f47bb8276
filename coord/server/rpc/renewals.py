"""Separates the heartbeats that leases need from those that a client sends in excess.

A renewal is a heartbeat for a live session that has not had one on this node very recently.
Renewals are handled at once. Everything else is delayed in the excess share, not refused: a refused
client would reconnect immediately, and the other members on its stream would lose their leases.
"""

from collections.abc import Sequence
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.ids import Handle, SessionId
from coord.interfaces import Clock
from coord.node.interface import Coordinator

RENEWALS_PER_LEASE: Final = 12
"""Four times what members send by default."""
EXTRA_HEARTBEATS: Final = 8
"""Other heartbeats in a message are excess if they outnumber its renewals by more than this."""
TAKEN_PER_HEARTBEAT: Final = 128
"""This many taken slots count as one other heartbeat. The SDK sends at most 1,000 at a time."""


class RenewalFilter:
    def __init__(self, coordinator: Coordinator, clock: Clock, heartbeat_ms: int = 0) -> None:
        """`heartbeat_ms`: the configured interval; 0: a third of each lease."""
        self._coordinator = coordinator
        self._clock = clock
        self._interval_max_s = heartbeat_ms / 2000 if heartbeat_ms else float("inf")
        self._due_s: dict[Handle, float] = {}

    def split(
        self, beats: Sequence[member_pb2.Beat]
    ) -> tuple[Sequence[member_pb2.Beat], Sequence[member_pb2.Beat] | None]:
        """Returns the heartbeats to handle at once, and the excess ones. The latter is None if the
        message costs no more than its renewals justify. Records the renewals that it finds."""
        state, now_s = self._coordinator.state, self._clock.engine_s()
        if len(self._due_s) > 2 * len(state.sessions) + 1000:
            self._due_s = {key: at_s for key, at_s in self._due_s.items() if key in state.sessions}
        renewals, others, taken = [], [], 0
        for beat in beats:
            handle = state.handles.get(SessionId(beat.session_id))
            if handle is not None and self._due_s.get(handle, now_s) <= now_s:
                interval_s = state.sessions[handle].ttl_ms / (1000 * RENEWALS_PER_LEASE)
                self._due_s[handle] = now_s + min(interval_s, self._interval_max_s)
                renewals.append(beat)
            else:
                others.append(beat)
            taken += len(beat.taken)
        if (
            renewals
            and len(others) + taken // TAKEN_PER_HEARTBEAT <= len(renewals) + EXTRA_HEARTBEATS
        ):
            return beats, None
        return renewals, others
