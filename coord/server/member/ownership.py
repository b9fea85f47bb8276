"""Checks that the caller owns the session that a request names."""

from coord.config.access import Role
from coord.core.ids import NOBODY, SessionId
from coord.core.state import Opening, Session, State
from coord.server.rpc.auth import calling


def check_owner(session: Session | Opening) -> None:
    """Raises PermissionDenied unless the caller opened it and may still join its group."""
    caller = calling()
    caller.may_speak_for(session.identity)
    caller.may_join(session.group)


def owned_session(state: State, session: SessionId) -> Session | None:
    """None if this node does not know it. Raises as `check_owner`."""
    known = state.sessions.get(state.handles.get(session, NOBODY))
    if known is not None:
        check_owner(known)
    return known


def required_identity() -> str:
    """Who must have opened a session for the caller to speak for it; empty: anybody."""
    caller = calling()
    return "" if caller.role is Role.ADMIN else caller.identity
