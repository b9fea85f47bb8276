"""Delivers applied events to this node's member streams and to calls that wait for an outcome."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from coord.core.events import (
    Answered,
    Ended,
    Event,
    FailsafeChanged,
    GroupChanged,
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
from coord.node.interface import MemberStream

BROADCAST_SLOTS_MAX = 16
"""In groups with at most this many slots, every member is notified of every change of owner."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class _Attached:
    """A live session whose client is connected to this node."""

    id: SessionId
    group: GroupName
    stream: MemberStream


class Waiters:
    """The member streams attached to this node, and the futures of waiting calls."""

    def __init__(self) -> None:
        self._streams: dict[SessionId, MemberStream] = {}
        """Includes sessions that this node does not know yet."""
        self.unverified: dict[SessionId, str] = {}
        """For sessions not known yet: the identity that claims to have opened them."""
        self._sessions_of: dict[MemberStream, dict[SessionId, None]] = {}
        self._attached: dict[Handle, _Attached] = {}
        self._handles: dict[SessionId, Handle] = {}
        self._by_group: dict[GroupName, dict[Handle, None]] = {}
        self._role_settings: dict[GroupName, tuple[object, ...]] = {}
        """As of the last change of each group that has attached sessions."""
        self.outcomes: dict[str, list[asyncio.Future[Outcome]]] = {}
        """By request id: one future for each caller."""
        self.barriers: dict[int, asyncio.Future[None]] = {}

    @property
    def streams(self) -> list[MemberStream]:
        return list(self._sessions_of)

    def attach(
        self, state: State, session: SessionId, stream: MemberStream, identity: str = ""
    ) -> None:
        """Routes the session's events to this stream, replacing any earlier stream."""
        if identity:
            self.unverified[session] = identity
        else:
            self.unverified.pop(session, None)
        previous = self._streams.get(session)
        if previous is stream:
            return
        if previous is not None:
            self._sessions_of[previous].pop(session, None)
        self._streams[session] = stream
        self._sessions_of.setdefault(stream, {})[session] = None
        handle = state.handles.get(session)
        if handle is not None:
            self._register(state.sessions[handle], stream)
            stream.roles_changed(state.sessions[handle], state.applied)

    def detach(self, stream: MemberStream) -> None:
        for session in self._sessions_of.pop(stream, {}):
            self._streams.pop(session, None)
            self.unverified.pop(session, None)
            handle = self._handles.get(session)
            if handle is not None:
                self._forget(handle)

    def stream_of(self, handle: Handle) -> MemberStream | None:
        attached = self._attached.get(handle)
        return attached.stream if attached else None

    def _register(self, session: Session, stream: MemberStream) -> None:
        self._attached[session.handle] = _Attached(session.id, session.group, stream)
        self._handles[session.id] = session.handle
        self._by_group.setdefault(session.group, {})[session.handle] = None

    def _opened(self, session: Session) -> None:
        """Completes `attach` for a session that this node did not know at the time."""
        stream = self._streams[session.id]
        if self.unverified.pop(session.id, session.identity) == session.identity:
            self._register(session, stream)
            stream.opened(session)
        else:
            self._drop(session.id)
            stream.closed(session.id, "unknown", "this session was opened by another identity")

    def _forget(self, handle: Handle) -> None:
        attached = self._attached.pop(handle, None)
        if attached is not None:
            self._handles.pop(attached.id, None)
            handles = self._by_group[attached.group]
            del handles[handle]
            if not handles:
                del self._by_group[attached.group]
                self._role_settings.pop(attached.group, None)

    def _drop(self, session: SessionId) -> None:
        self.unverified.pop(session, None)
        stream = self._streams.pop(session, None)
        if stream is not None:
            self._sessions_of.get(stream, {}).pop(session, None)

    def fail(self, request_id: str, error: CoordError) -> None:
        for waiter in self.outcomes.pop(request_id, ()):
            _resolve(waiter, error=error)

    def close_unknown(self, sessions: Iterable[SessionId]) -> None:
        """Closes sessions that the leader does not know: long ended, or of another cluster."""
        for session in sessions:
            stream = self._streams.get(session)
            self._drop(session)
            if stream is not None:
                stream.closed(session, "unknown", "the cluster does not know this session")

    def on_snapshot(self, state: State) -> None:
        """Brings all attached streams up to date after a snapshot replaced the state."""
        self._role_settings.clear()
        for handle, attached in list(self._attached.items()):
            if handle in state.sessions:
                attached.stream.roles_changed(state.sessions[handle], state.applied)
            else:
                self._close(
                    handle,
                    attached,
                    "ended",
                    "the session ended while this node was behind the leader",
                )
        for session_id in list(self._streams):
            opened = state.handles.get(session_id)
            if opened is not None and opened not in self._attached:
                self._opened(state.sessions[opened])

    def _close(self, handle: Handle, attached: _Attached, cause: str, reason: str) -> None:
        self._forget(handle)
        self._drop(attached.id)
        attached.stream.closed(attached.id, cause, reason)

    def notify(self, state: State, events: Sequence[Event]) -> None:
        """Delivers applied events. Role changes go first, because they end a failover."""
        changed: dict[Handle, None] = {}
        for event in events:
            match event:
                case SlotsChanged(group, slots):
                    changed |= self._affected(state, group, slots)
                case FailsafeChanged(group):
                    changed |= self._by_group.get(group, {})
                case GroupChanged(group) if self._role_settings_changed(state, group):
                    changed |= self._by_group[group]
                case Opened(session) if session.id in self._streams:
                    self._opened(session)
        for handle in changed:
            attached = self._attached.get(handle)
            if attached is not None and handle in state.sessions:
                attached.stream.roles_changed(state.sessions[handle], state.applied)
        for event in events:
            self._deliver(state, event)

    def _role_settings_changed(self, state: State, group: GroupName) -> bool:
        """Whether a setting has changed that the roles contain. Sending them on every change of the
        group would cost each member a message whenever one joins."""
        if group not in self._by_group or group not in state.groups:
            return False
        previous = self._role_settings.get(group)
        record = state.groups[group]
        self._role_settings[group] = (
            record.spec.release_timeout_ms,
            record.pause is not None,
            len(record.slots),
            record.restart,
        )
        return previous != self._role_settings[group]

    def _affected(
        self, state: State, group: GroupName, slots: Sequence[SlotIndex]
    ) -> dict[Handle, None]:
        current = state.groups.get(group)
        if current is None:
            return {}
        # With many waiters for a lock, each use would cost a message to every one of them.
        if len(current.slots) <= BROADCAST_SLOTS_MAX and not current.lock:
            return dict(self._by_group.get(group, {}))
        return {current.slots[slot].owner: None for slot in slots if slot < len(current.slots)}

    def _deliver(self, state: State, event: Event) -> None:
        match event:
            case Renewed():
                self._acknowledge(state, event)
            case Answered(request_id, outcome) if outcome.error:
                self.fail(request_id, rejected_at(outcome.index, outcome.error, outcome.message))
            case Answered(request_id, outcome):
                for waiter in self.outcomes.pop(request_id, ()):
                    _resolve(waiter, outcome)
            case Passed(tokens):
                for token in tokens:
                    _resolve(self.barriers.pop(token, None), None)
            case Ended(session, cause, reason):
                attached = self._attached.get(session.handle)
                if attached is not None:
                    self._close(session.handle, attached, cause.name.lower(), reason)
            case Refused(session):
                attached = self._attached.get(session.handle)
                if attached is not None:
                    self._close(session.handle, attached, "refused", session.refused)
            case ReleaseAsked(owner, _, slot, term, reason, timeout_ms):
                attached = self._attached.get(owner)
                if attached is not None and owner in state.sessions:
                    session = state.sessions[owner]
                    attached.stream.release_requested(session, slot, term, timeout_ms, reason)

    def acknowledge_vouched(self, heartbeats: Iterable[tuple[Handle, int]]) -> None:
        for handle, sequence in heartbeats:
            if attached := self._attached.get(handle):
                attached.stream.vouched([(attached.id, sequence)])

    def _acknowledge(self, state: State, renewed: Renewed) -> None:
        acks: dict[MemberStream, list[tuple[SessionId, int]]] = defaultdict(list)
        by_handle = self._attached
        for attached, sequence in zip(
            map(by_handle.get, renewed.handles), renewed.sequences, strict=True
        ):
            if attached is not None:
                acks[attached.stream].append((attached.id, sequence))
        for stream, batch in acks.items():
            stream.acked(batch)
        for handle in renewed.not_renewed:
            attached = by_handle.get(handle)
            if attached is not None:
                session = state.sessions.get(handle)
                reason = session.refused if session else "the session has ended"
                self._close(handle, attached, "refused" if session else "ended", reason)


def _resolve(
    waiter: "asyncio.Future[T] | None", result: T | None = None, error: CoordError | None = None
) -> None:
    if waiter is None or waiter.done():
        return
    if error is not None:
        waiter.set_exception(error)
    else:
        waiter.set_result(result)  # type: ignore[arg-type]
