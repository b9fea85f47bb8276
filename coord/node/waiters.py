"""Who waits for what at this node: streams for their sessions' news, calls for their outcomes."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from coord.core.events import (
    Answered,
    Ended,
    Event,
    Opened,
    Passed,
    Refused,
    ReleaseAsked,
    Renewed,
    SlotsChanged,
)
from coord.core.ids import GroupName, Handle, SessionId, SlotIndex
from coord.core.state import Outcome, Session, State
from coord.errors import CoordError, rejected_at
from coord.node.port import MemberStream

SLOTS_TOLD_TO_ALL = 16
"""In groups of at most so many slots, every member is told who owns the others."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class _Attached:
    """A live session whose client is connected to this node."""

    id: SessionId
    group: GroupName
    stream: MemberStream


class Waiters:
    def __init__(self) -> None:
        self._streams: dict[SessionId, MemberStream] = {}
        """Also for sessions that this node does not know yet."""
        self.unverified: dict[SessionId, str] = {}
        """For those, the identity that claims to have opened them."""
        self._sessions_of: dict[MemberStream, dict[SessionId, None]] = {}
        self._known: dict[Handle, _Attached] = {}
        self._handles: dict[SessionId, Handle] = {}
        self._by_group: dict[GroupName, dict[Handle, None]] = {}
        self.outcomes: dict[str, list[asyncio.Future[Outcome]]] = {}
        """By request id: one future for each caller."""
        self.barriers: dict[int, asyncio.Future[None]] = {}

    @property
    def streams(self) -> list[MemberStream]:
        return list(self._sessions_of)

    def attach(
        self, state: State, session: SessionId, stream: MemberStream, identity: str = ""
    ) -> None:
        """From now on this session's news go here. The latest stream wins."""
        if identity:
            self.unverified[session] = identity
        else:
            self.unverified.pop(session, None)
        known = self._streams.get(session)
        if known is stream:
            return
        if known is not None:
            self._sessions_of[known].pop(session, None)
        self._streams[session] = stream
        self._sessions_of.setdefault(stream, {})[session] = None
        handle = state.handles.get(session)
        if handle is not None:
            self._know(state.sessions[handle], stream)
            stream.roles_changed(state.sessions[handle], state.applied)

    def detach(self, stream: MemberStream) -> None:
        for session in self._sessions_of.pop(stream, {}):
            self._streams.pop(session, None)
            self.unverified.pop(session, None)
            handle = self._handles.get(session)
            if handle is not None:
                self._forget(handle)

    def stream_of(self, handle: Handle) -> MemberStream | None:
        known = self._known.get(handle)
        return known.stream if known else None

    def _know(self, session: Session, stream: MemberStream) -> None:
        self._known[session.handle] = _Attached(session.id, session.group, stream)
        self._handles[session.id] = session.handle
        self._by_group.setdefault(session.group, {})[session.handle] = None

    def _opened(self, session: Session) -> None:
        """A stream was attached before this node knew the session."""
        stream = self._streams[session.id]
        if self.unverified.pop(session.id, session.identity) == session.identity:
            self._know(session, stream)
            stream.opened(session)
        else:
            self._drop(session.id)
            stream.closed(session.id, "unknown", "this session was opened by somebody else")

    def _forget(self, handle: Handle) -> None:
        known = self._known.pop(handle, None)
        if known is not None:
            self._handles.pop(known.id, None)
            handles = self._by_group[known.group]
            del handles[handle]
            if not handles:
                del self._by_group[known.group]

    def _drop(self, session: SessionId) -> None:
        self.unverified.pop(session, None)
        stream = self._streams.pop(session, None)
        if stream is not None:
            self._sessions_of.get(stream, {}).pop(session, None)

    def fail(self, request_id: str, error: CoordError) -> None:
        for waiter in self.outcomes.pop(request_id, ()):
            _settle(waiter, error=error)

    def close_unknown(self, sessions: Iterable[SessionId]) -> None:
        """The leader does not know them: they ended long ago, or in another cluster."""
        for session in sessions:
            stream = self._streams.get(session)
            self._drop(session)
            if stream is not None:
                stream.closed(session, "unknown", "the cluster does not know this session")

    def on_snapshot(self, state: State) -> None:
        """The state jumped ahead: whoever is attached hears how things stand now."""
        for handle, known in list(self._known.items()):
            if handle in state.sessions:
                known.stream.roles_changed(state.sessions[handle], state.applied)
            else:
                self._close(handle, known, "ended", "it ended while this node was behind")
        for session_id in list(self._streams):
            opened = state.handles.get(session_id)
            if opened is not None and opened not in self._known:
                self._opened(state.sessions[opened])

    def _close(self, handle: Handle, known: _Attached, cause: str, reason: str) -> None:
        self._forget(handle)
        self._drop(known.id)
        known.stream.closed(known.id, cause, reason)

    def notify(self, state: State, events: Sequence[Event]) -> None:
        """Passes applied events on. New roles first: they are what somebody is waiting for."""
        changed: dict[Handle, None] = {}
        for event in events:
            match event:
                case SlotsChanged(group, slots):
                    changed |= self._concerned(state, group, slots)
                case Opened(session) if session.id in self._streams:
                    self._opened(session)
                case _:
                    pass
        for handle in changed:
            known = self._known.get(handle)
            if known is not None and handle in state.sessions:
                known.stream.roles_changed(state.sessions[handle], state.applied)
        for event in events:
            self._tell(state, event)

    def _concerned(
        self, state: State, group: GroupName, slots: Sequence[SlotIndex]
    ) -> dict[Handle, None]:
        found = state.groups.get(group)
        if found is None:
            return {}
        if len(found.slots) <= SLOTS_TOLD_TO_ALL:
            return dict(self._by_group.get(group, {}))
        return {found.slots[slot].owner: None for slot in slots if slot < len(found.slots)}

    def _tell(self, state: State, event: Event) -> None:
        match event:
            case Renewed():
                self._acknowledge(state, event)
            case Answered(request_id, outcome) if outcome.error:
                self.fail(request_id, rejected_at(outcome.index, outcome.error, outcome.message))
            case Answered(request_id, outcome):
                for waiter in self.outcomes.pop(request_id, ()):
                    _settle(waiter, outcome)
            case Passed(tokens):
                for token in tokens:
                    _settle(self.barriers.pop(token, None), None)
            case Ended(session, cause, reason):
                known = self._known.get(session.handle)
                if known is not None:
                    self._close(session.handle, known, cause.name.lower(), reason)
            case Refused(session):
                known = self._known.get(session.handle)
                if known is not None:
                    self._close(session.handle, known, "refused", session.refused)
            case ReleaseAsked(owner, _, slot, term, reason, timeout_ms):
                known = self._known.get(owner)
                if known is not None and owner in state.sessions:
                    session = state.sessions[owner]
                    known.stream.release_requested(session, slot, term, timeout_ms, reason)
            case _:
                pass

    def _acknowledge(self, state: State, renewed: Renewed) -> None:
        acks: dict[MemberStream, list[tuple[SessionId, int]]] = defaultdict(list)
        known = self._known
        for found, sequence in zip(map(known.get, renewed.handles), renewed.sequences, strict=True):
            if found is not None:
                acks[found.stream].append((found.id, sequence))
        for stream, told in acks.items():
            stream.acked(told)
        for handle in renewed.not_renewed:
            found = known.get(handle)
            if found is not None:
                session = state.sessions.get(handle)
                reason = session.refused if session else "the session has ended"
                self._close(handle, found, "refused" if session else "ended", reason)


def _settle(
    waiter: "asyncio.Future[T] | None", result: T | None = None, error: CoordError | None = None
) -> None:
    if waiter is None or waiter.done():
        return
    if error is not None:
        waiter.set_exception(error)
    else:
        waiter.set_result(result)  # type: ignore[arg-type]
