"""Which connection is told about which session."""

from typing import Final

from coord.core.ids import SessionId
from coord.errors import InvalidArgument, TooMuch
from coord.node.port import Coordinator, MemberStream
from coord.server.member.ownership import owned_session, required_identity
from coord.wire.api import SESSION_ID_BYTES

SESSIONS_MAX: Final = 5_000
"""On one connection. An agent with a thousand members is far below, a flood of made-up sessions is
not; and a thousand fit into one heartbeat message at half a microsecond each (measured)."""


class Lines:
    """Sessions and the connection that spoke for each last, of this node."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._line_of: dict[SessionId, MemberStream] = {}
        self._sessions_of: dict[MemberStream, set[SessionId]] = {}
        self._unproven: set[SessionId] = set()
        """This node does not know yet who opened them: looked at again with every heartbeat."""

    def carries(self, line: MemberStream, session: SessionId) -> bool:
        return self._line_of.get(session) is line and session not in self._unproven

    def attach(self, line: MemberStream, session: SessionId, most: int = SESSIONS_MAX) -> None:
        """News of `session` goes to `line` from now on.

        Raises TooMuch, InvalidArgument; PermissionDenied if somebody else opened it.
        """
        if len(session) != SESSION_ID_BYTES:
            raise InvalidArgument(
                f"a session id has {SESSION_ID_BYTES} bytes, not {len(session)}; send the one that "
                f"Opened told"
            )
        known = owned_session(self._coordinator.state, session)
        identity = "" if known else required_identity()
        sessions = self._sessions_of.setdefault(line, set())
        if len(sessions) >= most and session not in sessions:
            raise TooMuch(
                f"one connection carries at most {most} sessions; open another connection",
                limit=most,
            )
        before = self._line_of.get(session)
        if before is not None and before is not line:
            self._sessions_of[before].discard(session)
        sessions.add(session)
        self._line_of[session] = line
        if identity:
            self._unproven.add(session)
        else:
            self._unproven.discard(session)
        self._coordinator.attach(session, line, identity)

    def live(self, line: MemberStream) -> int:
        """How many sessions it speaks for that have not ended, as far as this node knows."""
        known = self._coordinator.state.handles
        return sum(session in known for session in self._sessions_of.get(line, ()))

    def drop(self, line: MemberStream, session: SessionId) -> None:
        """The session is over."""
        if self._line_of.get(session) is line:
            del self._line_of[session]
            self._unproven.discard(session)
            self._sessions_of[line].discard(session)

    def hang_up(self, line: MemberStream) -> None:
        """The connection is gone. Its sessions live on until their leases end."""
        for session in self._sessions_of.pop(line, ()):
            del self._line_of[session]
            self._unproven.discard(session)
        self._coordinator.detach(line)
