"""Decides whether an `Open` gets the session that its request id has opened.

A retry must get it, and a second process must not. The request id cannot tell them apart, because
generators with a fixed seed give every process the same ids. If nothing else does either, the
first to use its answer gets the session (see `coord.core.claims`).

A lock's holder works without using its answer first. So only the copy that opened the session gets
it, unless its request id is declared to be random, which makes every copy a retry.
"""

from itertools import takewhile
from operator import attrgetter

from coord.core.claims import is_alias, is_in_use
from coord.core.commands import Open
from coord.core.ids import NO_SESSION, SessionId
from coord.core.state import Opening, Outcome, Session, State
from coord.errors import AlreadyExists, SessionLost

_description = attrgetter("incarnation", "address", "zone", "region", "labels", "witness")
"""What a process says about itself, as far as every feature level stores it unchanged."""


def request_prefix(opening: Opening) -> str:
    """Request ids are scoped to the member, so that another member's equal id cannot match."""
    return f"open/{opening.group}/{opening.member}/"


def session_of_request(state: State, command: Open, outcome: Outcome) -> Session | Opening:
    """The live or queued session of this request id. Raises SessionLost."""
    opening = command.opening
    found: Session | Opening | None = state.sessions.get(outcome.handle)
    member = state.members.get(opening.group, {}).get(opening.member)
    if outcome.handle == NO_SESSION and member:  # It was queued, and may have been replaced there.
        last = member.queued or state.sessions.get(member.session)
        if last and last.id != opening.resume:
            is_copy = last.id != opening.id
            if not is_copy or (opening.incarnation and _is_last_accepted(state, command)):
                found = last
    if found is None:
        raise SessionLost(
            f"the session that was opened for member '{opening.member}' of group "
            f"'{opening.group}' under this request id has ended; open with a new request id"
        )
    return found


def _is_last_accepted(state: State, command: Open) -> bool:
    prefix, requests = request_prefix(command.opening), state.requests
    later = takewhile(command.request_id.__ne__, reversed(requests))
    return command.request_id in requests and not any(
        other.startswith(prefix) and not requests[other].error for other in later
    )


def check_same_process(
    state: State, found: Session | Opening, opening: Opening, *, is_retry: bool
) -> None:
    """Raises AlreadyExists if another process has asked for this session, or may be using it. A
    process that knows its session ignores the answer to a late copy of its request."""
    in_use = is_alias(found.id) or (isinstance(found, Session) and is_in_use(state, found))
    in_use |= bool(found.lock) and found.id != opening.id and not is_retry
    identities = {found.identity, opening.identity} - {""}
    if in_use or len(identities) > 1 or _description(found) != _description(opening):
        where = " ".join(filter(None, (found.address, found.incarnation))) or "an unnamed place"
        raise AlreadyExists(
            f"member '{opening.member}' of group '{opening.group}' is live elsewhere ({where}), "
            "and sent the same request id from there; give each process its own member id, and "
            "take request ids from the operating system's random source. If this is the retry of "
            "a lock, or of a call that had a heartbeat too, open again when that lease has run out"
        )


def id_for_copy(found: Session | Opening, opening: Opening) -> SessionId:
    """The session id with which this copy of a request is answered."""
    if found.id == opening.id or found.lock:
        return found.id
    return SessionId(found.id + opening.id)
