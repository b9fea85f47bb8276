"""Gives a session to only one of the processes that have sent identical requests for it.

The nodes cannot tell such requests from retries, so their answers differ. Only the copy that opened
the session gets its ID. Every other copy gets an *alias*: that ID, followed by random bytes. The
first use of an alias *claims* the session, unless that is in use already. The alias is then its
only ID. A copy whose answer nobody reads therefore changes nothing.

A lock has no aliases, because its holder starts to work without using the session first.
"""

from coord.core.failsafe import is_registered
from coord.core.ids import NO_SESSION, SESSION_ID_BYTES, SessionId
from coord.core.levels import CLAIM_LEVEL
from coord.core.state import Session, State

ALIAS_BYTES = 2 * SESSION_ID_BYTES


def is_alias(session: bytes) -> bool:
    return len(session) == ALIAS_BYTES


def is_unknown_alias(state: State, session: bytes) -> bool:
    """Whether a claim must precede the use of this ID."""
    return len(session) == ALIAS_BYTES and session not in state.handles


def original_id(session: SessionId) -> SessionId:
    return SessionId(session[:SESSION_ID_BYTES])


def is_in_use(state: State, session: Session) -> bool:
    """Whether a process may have a lease from this session, or is known to others by it."""
    failsafe = state.groups[session.group].failsafe
    is_renewed = state.renewed[session.handle][0] != session.opened_index
    return is_renewed or (failsafe is not None and is_registered(failsafe, session))


def claimable(state: State, alias: SessionId) -> Session | None:
    """The session that this alias can still claim."""
    if not is_alias(alias) or state.feature_level < CLAIM_LEVEL:
        return None
    session = state.sessions.get(state.handles.get(original_id(alias), NO_SESSION))
    if session is None or session.lock or session.refused:
        return None
    return None if is_in_use(state, session) else session
