"""What a member asks for, as commands: sessions begun, slots given up, sessions ended."""

import hashlib
import hmac
from dataclasses import replace
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.commands import Ending, Open, Release, SetHeirs, Transfer
from coord.core.fsm.transfers import SESSIONS_MAX
from coord.core.ids import (
    NOBODY,
    GroupName,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.state import LINEAGE_LEVEL, Cause, Group, Lineage, Opening, Session
from coord.errors import (
    Conflict,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    SessionLost,
    TooMuch,
    rejected_at,
)
from coord.node.port import Coordinator
from coord.ports import Clock, RandomSource
from coord.server.member.ownership import check_owner, owned_session, required_identity
from coord.server.rpc.auth import calling
from coord.wire.api import NUMBER_MAX, SESSION_ID_BYTES, opening_from_proto

RELEASE_PATIENCE_MS: Final = 30_000
"""A release waits out an election: the slot moves as soon as somebody leads again."""

HEIRS_PATIENCE_MS: Final = 5_000
"""Longer, and the owner's lease is over."""
RELEASED_STALE_MAX: Final = 1_000
"""A release may be repeated after its group has shrunk. Up to this length, slots that are gone are
ignored; a longer list must fit the group."""


class Sessions:
    """Turns members' messages into commands and sees them through."""

    def __init__(self, coordinator: Coordinator, clock: Clock, rng: RandomSource) -> None:
        self._coordinator = coordinator
        self._clock = clock
        self._rng = rng

    def _now_ms(self) -> WallMs:
        return WallMs(self._clock.wall_ms())

    async def open(self, wish: member_pb2.Open, timeout_ms: int) -> Session | SessionId:
        """The session, or the id of the one that will begin when the member's last one has ended.

        A retry with the same request id gets the session of the first try. Raises Rejected,
        Unavailable, OutcomeUnknown.
        """
        calling().may_join(wish.group)
        opening = replace(
            opening_from_proto(wish, SessionId(self._rng.token(SESSION_ID_BYTES))),
            identity=calling().identity,
        )
        # The request id is the member's own: another member's equal one must not get its session.
        wish_id = wish.request_id or self._rng.token(16).hex()
        command = Open(
            request_id=f"open/{opening.group}/{opening.member}/{wish_id}",
            opening=opening,
            at_ms=self._now_ms(),
        )
        await self._check_open(command, timeout_ms)
        outcome = await self._coordinator.submit(command, timeout_ms=timeout_ms)
        state = self._coordinator.state
        if outcome.handle != NOBODY:
            begun = state.sessions.get(outcome.handle)
        else:
            known = state.members.get(opening.group, {}).get(opening.member)
            if known and known.queued and is_same_process(known.queued, opening):
                check_owner(known.queued)
                return known.queued.id
            begun = state.session_of(opening.group, opening.member)
            if begun and not is_same_process(begun, opening):
                begun = None
        if begun is not None:
            check_owner(begun)
        else:
            raise SessionLost(
                f"the session that was opened for member '{opening.member}' of group "
                f"'{opening.group}' under this request id has ended; open with a new request id"
            )
        return begun

    async def _check_open(self, command: Open, timeout_ms: int) -> None:
        """Raises PermissionDenied for another identity's resume token; TooMuch."""
        opening, state = command.opening, self._coordinator.state
        if len(state.sessions) >= SESSIONS_MAX and command.request_id not in state.requests:
            # Not through the log, where the refusal would also answer every retry.
            raise TooMuch(f"the cluster holds {SESSIONS_MAX} sessions, its limit")
        member = state.members.get(opening.group, {}).get(opening.member)
        ended = member is not None and member.last_session == opening.resume
        if opening.resume and not ended and required_identity():
            await self.find(opening.resume, timeout_ms)

    async def release(self, told: member_pb2.Released) -> None:
        """The member has stopped work under these terms. Raises SessionLost, Unavailable, ..."""
        session, given = await self._live(SessionId(told.session_id)), told.slot_terms
        most = max(self._slot_count(session), RELEASED_STALE_MAX)
        if len(given) > most or any(one.slot >= self._slot_count(session) for one in given):
            await self._coordinator.read_barrier()  # The group may have grown.
        slots = self._slot_count(session)
        if len(given) > max(slots, RELEASED_STALE_MAX):
            raise InvalidArgument(
                f"slot_terms: {len(given)} entries, but group '{session.group}' has {slots} slots",
                field="slot_terms",
            )
        pairs = dict.fromkeys((one.slot, one.term) for one in given if one.slot < slots)
        if any(term > NUMBER_MAX for _, term in pairs):
            raise InvalidArgument(f"slot_terms: a term is at most {NUMBER_MAX}", field="slot_terms")
        releases = [
            Release(handle=session.handle, slot=SlotIndex(slot), term=Term(term))
            for slot, term in pairs
        ]
        await self._submit(Transfer(releases=tuple(releases)))

    def _slot_count(self, session: Session) -> int:
        group = self._coordinator.state.groups.get(session.group)
        return len(group.slots) if group else 0

    async def close(self, session: SessionId) -> None:
        """The member has stopped work and leaves. Raises as `release`."""
        handle = (await self._live(session)).handle
        await self._submit(Transfer(endings=(Ending(handle=handle, cause=Cause.CLOSED),)))

    async def witnessed(self, told: member_pb2.WitnessRequest) -> bool:
        """Ends the session whose member named this witness; False if there is none.

        The state holds only a digest of the secret, so nobody who can read it can play the witness.
        Raises Unavailable, OutcomeUnknown.
        """
        calling().may_join(told.group)
        group, member = GroupName(told.group), MemberId(told.member)
        witness = hashlib.sha256(told.secret).hexdigest()
        session = self._coordinator.state.session_of(group, member)
        if session is None or session.witness != witness:
            await self._coordinator.read_barrier()  # This node may lag.
            session = self._coordinator.state.session_of(group, member)
        if session is None or session.witness != witness:
            return False
        # Witnesses tell several nodes at once: one request id makes that one command.
        ending = Ending(handle=session.handle, cause=Cause.WITNESSED)
        command = Transfer(
            request_id=f"witness/{session.handle}", endings=(ending,), at_ms=self._now_ms()
        )
        await self._coordinator.submit(command, timeout_ms=RELEASE_PATIENCE_MS)
        return True

    @property
    def records_lineage(self) -> bool:
        return self._coordinator.state.feature_level >= LINEAGE_LEVEL

    async def heirs(self, told: member_pb2.HeirsRequest) -> Group:
        """Notes who may follow an owner, or (without a term) only looks. Raises NotFound, Conflict,
        PermissionDenied, Unavailable, OutcomeUnknown."""
        calling().may_join(told.group)
        name = GroupName(told.group)
        if told.replaces_data and not told.data:
            raise InvalidArgument("replaces_data needs data", field="replaces_data")
        if told.slot_term.term:
            if not self.records_lineage and (told.HasField("lineage") or told.replaces_data):
                await (
                    self._coordinator.read_barrier()
                )  # This node may not have applied the level yet.
            lineage = Lineage(
                term=Term(told.slot_term.term),
                sequence=told.lineage.sequence,
                writer=told.lineage.writer,
                position=told.lineage.position,
                confirmed=told.lineage.confirmed,
                settled=tuple(told.lineage.settled),
            )
            command = SetHeirs(
                request_id=f"heirs/{name}/{told.request_id or self._rng.token(12).hex()}",
                group=name,
                slot=SlotIndex(told.slot_term.slot),
                term=Term(told.slot_term.term),
                data=told.data,
                heirs=tuple(MemberId(heir) for heir in told.heirs),
                lineage=lineage if self.records_lineage and told.HasField("lineage") else None,
                replaces_data=told.replaces_data if self.records_lineage else "",
            )
            await self._set_heirs(command, told.session_id)
        else:
            await self._coordinator.read_barrier()
        group = self._coordinator.state.groups.get(name)
        if group is None:
            raise NotFound(f"there is no group '{told.group[:100]}'")
        return group

    async def _set_heirs(self, command: SetHeirs, session: bytes) -> None:
        """A term has one owner for ever, so this check still holds when the command is applied. A
        term without an owner is never submitted: it could be granted meanwhile."""
        if self._owner(command) is None:
            await self._coordinator.read_barrier()  # This node may lag.
        state, owner = self._coordinator.state, self._owner(command)
        if owner is not None:
            check_owner(owner)
            if session and not hmac.compare_digest(session, owner.id):
                raise PermissionDenied(
                    f"slot {command.slot} of group '{command.group}' is owned by another session "
                    f"(member '{owner.member}'); only that one names its heirs"
                )
            outcome = await self._coordinator.submit(command, timeout_ms=HEIRS_PATIENCE_MS)
        elif (earlier := state.requests.get(command.request_id)) and not earlier.error:
            outcome = earlier
        else:
            raise rejected_at(
                state.applied,
                "Conflict",
                f"only the present owner of slot {command.slot} of group '{command.group}' names "
                f"its heirs, and term {command.term} is over",
            )
        if outcome.term != command.term:
            raise Conflict(
                f"this request id was used in term {outcome.term}, so the heirs were not "
                f"recorded; send them with a new one"
            )

    def _owner(self, command: SetHeirs) -> Session | None:
        state = self._coordinator.state
        group = state.groups.get(command.group)
        if group is None or command.slot >= len(group.slots):
            return None
        slot = group.slots[command.slot]
        return state.sessions.get(slot.owner) if slot.term == command.term else None

    async def _submit(self, transfer: Transfer) -> None:
        named = replace(
            transfer, request_id=f"member/{self._rng.token(12).hex()}", at_ms=self._now_ms()
        )
        await self._coordinator.submit(named, timeout_ms=RELEASE_PATIENCE_MS)

    async def find(self, session: SessionId, timeout_ms: int = 5_000) -> Session | None:
        """The caller's session; None if a majority confirms that there is no such session. Raises
        PermissionDenied, Unavailable."""
        if session not in self._coordinator.state.handles:
            await self._coordinator.read_barrier(timeout_ms=timeout_ms)
        return owned_session(self._coordinator.state, session)

    async def _live(self, session: SessionId) -> Session:
        found = await self.find(session)
        if found is None:
            raise SessionLost("the session has ended already; nothing is left to give up")
        return found


def is_same_process(known: Opening | Session, asking: Opening) -> bool:
    """Whether a session that had to wait for its predecessor is the asker's, who may have asked at
    another node before and got another id there. The request id is the same, or we were not here;
    the incarnation excludes a second process that knows the member's resume token as well."""
    if known.id == asking.id:
        return True
    return known.id != asking.resume and "" != known.incarnation == asking.incarnation
