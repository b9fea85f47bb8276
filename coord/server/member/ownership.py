"""Checks that the caller owns the session that a request names."""

from coord.config.access import Role
from coord.core.ids import NO_SESSION, SessionId
from coord.core.state import Opening, Session, State
from coord.server.rpc.auth import current_caller


def check_owner(session: Session | Opening) -> None:
    """Raises PermissionDenied unless the caller opened it and may still join its group."""
    caller = current_caller()
    caller.check_session_owner(session.identity)
    caller.check_group(session.group)


def owned_session(state: State, session: SessionId) -> Session | None:
    """The session, or None if this node has not applied it. Raises as `check_owner`."""
    found = state.sessions.get(state.handles.get(session, NO_SESSION))
    if found is not None:
        check_owner(found)
    return found


def required_identity() -> str:
    """The identity whose sessions the caller may use. Empty if it may use any session."""
    caller = current_caller()
    return "" if caller.role is Role.ADMIN else caller.identity
