"""Turns members' requests into commands: open, handover, release, close, reports and heirs."""

import asyncio
import hashlib
import hmac
from collections.abc import Collection, Container
from contextlib import suppress
from dataclasses import replace
from typing import Final

from coord.api.v1 import failsafe_pb2, member_pb2
from coord.core.claims import claimable, is_unknown_alias, original_id
from coord.core.commands import (
    AskedRelease,
    AskRelease,
    Claim,
    Ending,
    EndPreparation,
    Open,
    Release,
    SetPromotable,
    Transfer,
)
from coord.core.failsafe import STOPPED_KEPT
from coord.core.fsm.transfers import SESSIONS_MAX
from coord.core.ids import (
    SESSION_ID_BYTES,
    GroupName,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.state import ROUTED_SLOT, Cause, Group, Lineage, LockMode, Opening, Session, State
from coord.errors import (
    AlreadyExists,
    Conflict,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    SessionLost,
    TooMuch,
    Unavailable,
    after_change,
    rejected_at,
    settles_request,
)
from coord.interfaces import RandomSource
from coord.node.interface import Coordinator
from coord.server.member.failsafe import report_from_proto, stop_report
from coord.server.member.ownership import check_owner, owned_session, required_identity
from coord.server.member.releases import ReleaseBatcher, decode_unrenewed
from coord.server.member.repeated_opens import (
    check_same_process,
    id_for_copy,
    request_prefix,
    session_of_request,
)
from coord.server.member.shared_ids import SharedIds
from coord.server.rpc.auth import current_caller
from coord.wire.api import NUMBER_MAX, opening_from_proto, with_lock_lease

RELEASE_TIMEOUT_MS: Final = 30_000
"""Long enough to outlast an election, so that the slot moves as soon as there is a leader."""

HEIRS_TIMEOUT_MS: Final = 5_000
"""After a longer wait the owner's lease would have expired."""
RELEASED_STALE_MAX: Final = 1_000
"""A release may be repeated after its group has shrunk. Up to this length, slots that are gone are
ignored; a longer list must fit the group."""
QUEUE_POLL_MS: Final = 20
"""How often a withdrawn session is looked for while it is queued."""


class SessionCommands:
    """Checks each request, submits its command and waits for the result."""

    def __init__(
        self, coordinator: Coordinator, rng: RandomSource, shared_ids: SharedIds | None = None
    ) -> None:
        self._shared_ids = shared_ids
        self._coordinator = coordinator
        self._rng = rng
        self._releases = ReleaseBatcher(self._submit)

    def _now_ms(self) -> WallMs:
        return self._coordinator.cluster_clock.now_ms()

    async def open(self, request: member_pb2.Open, timeout_ms: int) -> Session | SessionId:
        """Returns the session, or only its id if it is queued behind the member's previous one.

        A retry gets the session of the first attempt, under an alias. A withdrawn request ends that
        session and raises SessionLost. Raises Rejected, Unavailable, OutcomeUnknown.
        """
        opened = await self._open(request, timeout_ms)
        if not request.withdrawn:
            return opened
        session = (
            opened
            if isinstance(opened, Session)
            else await self._await_queued(request, original_id(opened))
        )
        if session is not None:
            # A service's next start may have taken the session for its own. An expiry has no effect
            # once that has renewed it. A lock is not started again.
            cause = Cause.CLOSED if session.lock else Cause.EXPIRED
            ending = Ending(handle=session.handle, cause=cause, renewed_index=session.opened_index)
            await self._submit(Transfer(endings=(ending,)))
        raise SessionLost("the request for a session was withdrawn")

    async def _await_queued(self, request: member_pb2.Open, queued: SessionId) -> Session | None:
        """The session once it has started. None if it was replaced, or if its predecessor lasts."""
        group, name = GroupName(request.group), MemberId(request.member)
        previous = self._coordinator.state.session_of(group, name)
        for _ in range(0, (previous.ttl_ms if previous else 0) + RELEASE_TIMEOUT_MS, QUEUE_POLL_MS):
            member = self._coordinator.state.members.get(group, {}).get(name)
            if member is None or member.queued is None or member.queued.id != queued:
                break
            await asyncio.sleep(QUEUE_POLL_MS / 1000)
        session = self._coordinator.state.session_of(group, name)
        return session if session is not None and session.id == queued else None

    async def _open(self, request: member_pb2.Open, timeout_ms: int) -> Session | SessionId:
        current_caller().check_group(request.group)
        requested = replace(
            opening_from_proto(request, SessionId(self._rng.token(SESSION_ID_BYTES))),
            identity=current_caller().identity,
        )
        opening = with_lock_lease(requested, self._coordinator.state.settings)
        request_id = request.request_id or self._rng.token(16).hex()
        command = Open(
            request_id=request_prefix(opening) + request_id,
            opening=opening,
            at_ms=self._now_ms(),
        )
        await self._check_open(command, timeout_ms)
        if certificates := request.stopped_certificates:
            # First, because the new session's registration replaces what this is about. It also
            # counts if the group is deleted, so that no session opens.
            await self._coordinator.read_barrier(timeout_ms=timeout_ms)
            live = self._coordinator.state.session_of(opening.group, opening.member)
            if live is None or required_identity() in ("", live.identity):
                await self._report_stopped(
                    opening.group, opening.member, timeout_ms, certificates=certificates
                )
        try:
            outcome = await self._coordinator.submit(command, timeout_ms=timeout_ms)
        except AlreadyExists as refusal:
            raise self._id_in_use(refusal, opening) from None
        except TooMuch as refusal:
            if opening.create and settles_request(refusal):
                refusal.facts["group"] = opening.group
            raise
        except InvalidArgument:
            if opening != with_lock_lease(requested, self._coordinator.state.settings):
                # This node was behind. The refusal is stored, so the client needs a new request id.
                raise SessionLost("the default lease has changed; open again") from None
            raise
        except Conflict as refusal:
            raise with_holder(refusal, self._coordinator.state, opening) from None
        found = session_of_request(self._coordinator.state, command, outcome)
        if found.id != opening.id:
            # A node that lags answers when it applies the first copy, before any heartbeat.
            with after_change("the session was accepted"):
                await self._coordinator.read_barrier(timeout_ms=timeout_ms)
            found = session_of_request(self._coordinator.state, command, outcome)
        check_owner(found)
        try:
            is_retry = request.random_request_id
            check_same_process(self._coordinator.state, found, opening, is_retry=is_retry)
        except AlreadyExists as refusal:
            if request.withdrawn:
                raise SessionLost("the request for a session was withdrawn") from None
            raise self._id_in_use(refusal, opening) from None
        found = replace(found, id=id_for_copy(found, opening))
        return found if isinstance(found, Session) else found.id

    def _id_in_use(self, refusal: AlreadyExists, opening: Opening) -> AlreadyExists:
        if self._shared_ids is not None:
            self._shared_ids.note_refusal(self._coordinator.state, opening)
        return with_lease(refusal, self._coordinator.state, opening)

    async def claim(self, aliases: Collection[SessionId], timeout_ms: int) -> None:
        """Afterwards, each alias that has got its session is in this node's state. Raises
        PermissionDenied, and the errors of `Coordinator.submit`."""
        if not all(claimable(self._coordinator.state, alias) for alias in aliases):
            await self._coordinator.read_barrier(timeout_ms=timeout_ms)  # This node may lag.
        undecided = (alias for alias in aliases if claimable(self._coordinator.state, alias))
        await asyncio.gather(*(self._claim(alias, timeout_ms) for alias in undecided))

    async def _claim(self, alias: SessionId, timeout_ms: int) -> None:
        owned_session(self._coordinator.state, original_id(alias))
        request_id = f"member/{self._rng.token(12).hex()}"
        command = Claim(request_id=request_id, alias=alias, at_ms=self._now_ms())
        await self._coordinator.submit(command, timeout_ms=timeout_ms)

    async def _report_stopped(
        self,
        group: GroupName,
        member: MemberId,
        timeout_ms: int,
        *,
        certificates: Container[str] = (),
        witness: str = "",
    ) -> None:
        for _ in range(STOPPED_KEPT):  # A former primary may know any of several certificates.
            state, request_id = self._coordinator.state, f"member/{self._rng.token(12).hex()}"
            command = stop_report(
                state, group, member, request_id, certificates=certificates, witness=witness
            )
            if command is None:
                return
            await self._coordinator.submit(command, timeout_ms=timeout_ms)

    async def _check_open(self, command: Open, timeout_ms: int) -> None:
        """Raises PermissionDenied for another identity's resume token; TooMuch."""
        opening, state = command.opening, self._coordinator.state
        if len(state.sessions) >= SESSIONS_MAX and command.request_id not in state.requests:
            # Refused here: a refusal in the log would be stored and returned to every retry.
            raise TooMuch(f"the cluster holds {SESSIONS_MAX} sessions, its limit")
        member = state.members.get(opening.group, {}).get(opening.member)
        ended = member is not None and member.last_session == opening.resume
        if opening.resume and not ended and required_identity():
            await self.find(opening.resume, timeout_ms)

    async def hand_over(self, request: member_pb2.Handover) -> None:
        """Starts or continues a planned move for the owner. Raises as `release`."""
        session = await self._require_session(SessionId(request.session_id))
        request_id = f"member/{self._rng.token(12).hex()}"
        state = self._coordinator.state
        if command := handover_command(state, session, request, request_id, self._now_ms()):
            with suppress(Conflict):  # Another request came first, or the term has ended.
                await self._coordinator.submit(command, timeout_ms=session.ttl_ms)

    async def withdraw(
        self, request: member_pb2.WithdrawRequest, actor: str, timeout_ms: int
    ) -> bytes:
        """The leader's serialized response. Raises SessionLost and Unavailable."""
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await self._require_session(SessionId(request.session_id))
                raw = request.SerializeToString()
                return await self._coordinator.call_leader("Withdraw", raw, actor=actor)
        except (TimeoutError, OutcomeUnknown):
            raise Unavailable("the leader did not answer the withdrawal; repeat it") from None

    async def release(self, request: member_pb2.Released) -> None:
        """Releases slots on which the member has stopped work. Raises SessionLost, Unavailable and
        the other errors of `Coordinator.submit`."""
        session = await self._require_session(SessionId(request.session_id))
        slot_terms = request.slot_terms
        limit = max(self._slot_count(session), RELEASED_STALE_MAX)
        if len(slot_terms) > limit or any(
            entry.slot >= self._slot_count(session) for entry in slot_terms
        ):
            await self._coordinator.read_barrier()  # The group may have grown.
        slots = self._slot_count(session)
        if len(slot_terms) > max(slots, RELEASED_STALE_MAX):
            raise InvalidArgument(
                f"slot_terms: {len(slot_terms)} entries, but group '{session.group}' has "
                f"{slots} slots",
                field="slot_terms",
            )
        pairs = dict.fromkeys(
            (entry.slot, entry.term) for entry in slot_terms if entry.slot < slots
        )
        if any(term > NUMBER_MAX for _, term in pairs):
            raise InvalidArgument(f"slot_terms: a term is at most {NUMBER_MAX}", field="slot_terms")
        age_ms = decode_unrenewed(request)
        releases = [
            Release(
                handle=session.handle, slot=SlotIndex(slot), term=Term(term), unrenewed_ms=age_ms
            )
            for slot, term in pairs
        ]
        await self._releases.commit(releases)

    def _slot_count(self, session: Session) -> int:
        group = self._coordinator.state.groups.get(session.group)
        return len(group.slots) if group else 0

    async def close(self, session: SessionId) -> None:
        """Ends the session of a member that has stopped work. Raises as `release`."""
        handle = (await self._require_session(session)).handle
        await self._submit(Transfer(endings=(Ending(handle=handle, cause=Cause.CLOSED),)))

    async def end_exited(self, session: SessionId) -> None:
        """Unlike `close`, this counts as a failure. A group with a hold waits for the expiry: the
        last write of work that was killed may still be running. Raises as `release`."""
        live = await self._require_session(session)
        if not self._coordinator.state.groups[live.group].spec.hold_ms:
            ending = Ending(handle=live.handle, cause=Cause.WITNESSED)
            await self._submit(Transfer(endings=(ending,)))

    async def report_failsafe(self, report: failsafe_pb2.FailsafeReport) -> None:
        """Raises as `release`."""
        session = await self._require_session(SessionId(report.session_id))
        request_id = f"member/{self._rng.token(12).hex()}"
        command = report_from_proto(self._coordinator.state, session, report, request_id)
        if command is not None:
            await self._coordinator.submit(command, timeout_ms=session.ttl_ms)

    async def end_by_witness(self, request: member_pb2.WitnessRequest) -> bool:
        """Ends a session because its witness reports that the member's process has exited.

        Returns False if no session has this witness. The state holds only a digest of the secret,
        so read access to the state is not enough to act as the witness. Raises Unavailable,
        OutcomeUnknown.
        """
        current_caller().check_group(request.group)
        group, member = GroupName(request.group), MemberId(request.member)
        witness = hashlib.sha256(request.secret).hexdigest()
        session = self._coordinator.state.session_of(group, member)
        if session is None or session.witness != witness:
            await self._coordinator.read_barrier()  # This node may lag.
            session = self._coordinator.state.session_of(group, member)
        if session is None or session.witness != witness:
            # In failsafe mode, a process is waited for after its session has expired.
            await self._report_stopped(group, member, RELEASE_TIMEOUT_MS, witness=witness)
            return False
        # A witness reports to several nodes at once. The shared request id deduplicates them.
        ending = Ending(handle=session.handle, cause=Cause.WITNESSED)
        command = Transfer(
            request_id=f"witness/{session.handle}", endings=(ending,), at_ms=self._now_ms()
        )
        await self._coordinator.submit(command, timeout_ms=RELEASE_TIMEOUT_MS)
        # The session may have expired just before.
        await self._report_stopped(group, member, RELEASE_TIMEOUT_MS, witness=witness)
        return True

    async def exchange_heirs(self, request: member_pb2.HeirsRequest) -> Group:
        """Records a group's heirs, the standbys that can be promoted without data loss.

        A request without a term only reads them. Raises NotFound, Conflict, PermissionDenied,
        Unavailable, OutcomeUnknown.
        """
        current_caller().check_group(request.group)
        name = GroupName(request.group)
        if request.replaces_data and not request.data:
            raise InvalidArgument("replaces_data needs data", field="replaces_data")
        if request.slot_term.term:
            lineage = Lineage(
                term=Term(request.slot_term.term),
                sequence=request.lineage.sequence,
                writer=request.lineage.writer,
                position=request.lineage.position,
                confirmed=request.lineage.confirmed,
                settled=tuple(request.lineage.settled),
            )
            command = SetPromotable(
                request_id=f"heirs/{name}/{request.request_id or self._rng.token(12).hex()}",
                group=name,
                slot=SlotIndex(request.slot_term.slot),
                term=Term(request.slot_term.term),
                data=request.data,
                heirs=tuple(MemberId(heir) for heir in request.heirs),
                lineage=lineage if request.HasField("lineage") else None,
                replaces_data=request.replaces_data,
            )
            await self._set_promotable(command, request.session_id)
        else:
            await self._coordinator.read_barrier()
        group = self._coordinator.state.groups.get(name)
        if group is None:
            raise NotFound(f"there is no group '{request.group[:100]}'")
        return group

    async def _set_promotable(self, command: SetPromotable, session: bytes) -> None:
        """A term has only ever one owner, so this check still holds when the command is applied. A
        term without an owner is never submitted: it could be granted meanwhile."""
        if self._find_owner(command) is None:
            await self._coordinator.read_barrier()  # This node may lag.
        state, owner = self._coordinator.state, self._find_owner(command)
        if owner is not None:
            check_owner(owner)
            if session and not hmac.compare_digest(session, owner.id):
                raise PermissionDenied(
                    f"slot {command.slot} of group '{command.group}' is owned by another session "
                    f"(member '{owner.member}'); only the owner may set the promotable standbys"
                )
            outcome = await self._coordinator.submit(command, timeout_ms=HEIRS_TIMEOUT_MS)
        elif (earlier := state.requests.get(command.request_id)) and not earlier.error:
            outcome = earlier
        else:
            raise rejected_at(
                state.applied,
                "Conflict",
                f"only the current owner of slot {command.slot} of group '{command.group}' may set "
                f"the promotable standbys, and term {command.term} is over",
            )
        if outcome.term != command.term:
            raise Conflict(
                f"this request id was used in term {outcome.term}, so the promotable standbys "
                f"were not recorded; retry with a new request id"
            )

    def _find_owner(self, command: SetPromotable) -> Session | None:
        state = self._coordinator.state
        group = state.groups.get(command.group)
        if group is None or command.slot >= len(group.slots):
            return None
        slot = group.slots[command.slot]
        return state.sessions.get(slot.owner) if slot.term == command.term else None

    async def _submit(self, transfer: Transfer) -> None:
        command = replace(
            transfer, request_id=f"member/{self._rng.token(12).hex()}", at_ms=self._now_ms()
        )
        await self._coordinator.submit(command, timeout_ms=RELEASE_TIMEOUT_MS)

    async def find(self, session: SessionId, timeout_ms: int = 5_000) -> Session | None:
        """The caller's session; None if a majority confirms that there is no such session. Raises
        PermissionDenied, Unavailable."""
        if session not in self._coordinator.state.handles:
            await self._coordinator.read_barrier(timeout_ms=timeout_ms)
        return owned_session(self._coordinator.state, session)

    async def _require_session(self, session: SessionId) -> Session:
        if is_unknown_alias(self._coordinator.state, session):
            await self.claim([session], RELEASE_TIMEOUT_MS)
        found = await self.find(session)
        if found is None:
            raise SessionLost("the session has already ended; there is nothing to release")
        return found


def handover_command(
    state: State, session: Session, request: member_pb2.Handover, request_id: str, at_ms: WallMs
) -> AskRelease | EndPreparation | None:
    """None if the request would change nothing. The causes are those of a release or close without
    this request, so the same rules choose the successor."""
    slot = state.groups[session.group].slots[ROUTED_SLOT]
    if (slot.owner, slot.term) != (session.handle, request.term):
        return None
    if request.prepared and slot.release is not None and slot.release.preparing:
        index = slot.release.asked_index
        return EndPreparation(
            request_id=request_id, group=session.group, asked_index=index, at_ms=at_ms
        )
    if request.prepared or slot.release is not None:
        return None
    return AskRelease(
        request_id=request_id,
        asked=(AskedRelease(group=session.group, slot=ROUTED_SLOT, term=slot.term),),
        cause=Cause.CLOSED if request.leaving else Cause.RELEASED,
        reason="the member left" if request.leaving else "the owner released the slot",
        at_ms=at_ms,
    )


def with_lease(refusal: AlreadyExists, state: State, opening: Opening) -> AlreadyExists:
    """Adds the lease of the session that holds the member id, or 0 if it has ended since. The
    outcome in the log has no facts."""
    live = state.session_of(opening.group, opening.member)
    return AlreadyExists(refusal.message, **refusal.facts, lease_ms=live.ttl_ms if live else 0)


def with_holder(refusal: Conflict, state: State, opening: Opening) -> Conflict:
    """For a lock that was not free, adds a member that holds it now, if any does."""
    if opening.lock != LockMode.NO_WAIT:
        return refusal
    group = state.groups.get(opening.group)
    holders = (slot.last_member for slot in (group.slots if group else ()) if slot.owner)
    return Conflict(refusal.message, **refusal.facts, holder=next(holders, ""))
