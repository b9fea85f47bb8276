"""Maps each session to the stream on which its member gets updates from this node."""

from math import inf
from typing import Final

from coord.core.claims import ALIAS_BYTES
from coord.core.ids import SESSION_ID_BYTES, SessionId
from coord.errors import InvalidArgument, TooMuch
from coord.node.interface import Coordinator, MemberStream
from coord.server.member.ownership import owned_session, required_identity

SESSIONS_MAX: Final = 5_000
"""Sessions per stream. It leaves room for an agent with a thousand members but stops a flood of
invented ids. A thousand fit into one heartbeat message at half a microsecond each (measured)."""


class StreamRegistry:
    """A session belongs to the stream that opened it or last sent a heartbeat for it."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._stream_of: dict[SessionId, MemberStream] = {}
        self._sessions_of: dict[MemberStream, set[SessionId]] = {}
        self._unverified: set[SessionId] = set()
        """Sessions that this node has not applied yet. Each heartbeat checks their owner again."""

    def is_attached(self, stream: MemberStream, session: SessionId) -> bool:
        return self._stream_of.get(session) is stream and session not in self._unverified

    def is_routed(self, stream: MemberStream, session: SessionId) -> bool:
        """Like `is_attached`, but also before the session has started."""
        return self._stream_of.get(session) is stream

    def attach(self, stream: MemberStream, session: SessionId, limit: int = SESSIONS_MAX) -> None:
        """Sends the updates for `session` to `stream` from now on.

        Raises TooMuch, InvalidArgument, or PermissionDenied if another identity opened the session.
        """
        if len(session) not in (SESSION_ID_BYTES, ALIAS_BYTES):
            raise InvalidArgument(
                f"a session id has {SESSION_ID_BYTES} or {ALIAS_BYTES} bytes, not {len(session)}; "
                f"send the id from the Opened message"
            )
        applied = owned_session(self._coordinator.state, session)
        identity = "" if applied else required_identity()
        sessions = self._sessions_of.setdefault(stream, set())
        if len(sessions) >= limit and session not in sessions:
            raise TooMuch(
                f"one connection carries at most {limit} sessions; open another connection",
                limit=limit,
            )
        previous = self._stream_of.get(session)
        if previous is not None and previous is not stream:
            self._sessions_of[previous].discard(session)
        sessions.add(session)
        self._stream_of[session] = stream
        if identity:
            self._unverified.add(session)
        else:
            self._unverified.discard(session)
        self._coordinator.attach(session, stream, identity)

    def count_live(self, stream: MemberStream) -> int:
        """The number of the stream's sessions that are live in this node's state."""
        handles = self._coordinator.state.handles
        return sum(session in handles for session in self._sessions_of.get(stream, ()))

    def longest_lease_ms(self, stream: MemberStream) -> float:
        """Of the stream's sessions. Infinite if one has not started in this node's state."""
        state = self._coordinator.state
        handles = (state.handles.get(session) for session in self._sessions_of.get(stream, ()))
        return max((state.sessions[one].ttl_ms if one else inf for one in handles), default=0)

    def remove_session(self, stream: MemberStream, session: SessionId) -> None:
        """Called when the session has ended."""
        if self._stream_of.get(session) is stream:
            del self._stream_of[session]
            self._unverified.discard(session)
            self._sessions_of[stream].discard(session)

    def remove_stream(self, stream: MemberStream) -> None:
        """Called when the stream has ended. Its sessions stay live until their leases expire."""
        for session in self._sessions_of.pop(stream, ()):
            del self._stream_of[session]
            self._unverified.discard(session)
        self._coordinator.detach(stream)
