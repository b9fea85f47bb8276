"""Asks the other nodes to vouch and to consent, and answers them.

None of this waits for a step, so it goes on during a sync. It reads the state and the log, which
only steps change.
"""

import hashlib
from collections.abc import Callable, Container, Sequence
from itertools import count
from typing import NamedTuple

from coord.core import vouching
from coord.core.commands import Transfer
from coord.core.ids import Handle, LogIndex, NodeName, SlotIndex, Term
from coord.core.levels import VOUCHING_LEVEL
from coord.core.nodes import Roster
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.state import State
from coord.core.vouching import Consents, Expiry, Poll, UnappliedLog, Voter, Voters, VouchRequest
from coord.engine.interface import Engine
from coord.interfaces import Clock
from coord.node.heartbeats import report_to_proto
from coord.node.vouching.reports import MESSAGE_BYTES, KeptReports
from coord.node.vouching.slow_disks import SlowDisks
from coord.store.v1 import peer_pb2
from coord.wire.commands import decode_command, is_renewal

LATE_SHARE = 10
"""A lease divided by this is when a heartbeat is late."""
MINORITY_LATE_SHARE = 4
"""The same while a majority has fast disks. By then the member has tried another node, where it
also learns of grants sooner."""
POLLS_MAX = 256
"""The most polls kept; older answers are ignored."""
UNAPPLIED_MAX = 10_000
"""The most unapplied entries with which a node vouches, since it reads them all."""
EXPIRIES_PER_MESSAGE = 500
ASK_AGAIN_MAX_MS = 500
PRUNE_EVERY_MS = 10_000

Acks = Sequence[tuple[Handle, int]]


class _Tail(NamedTuple):
    log: UnappliedLog
    transfer_index: LogIndex


class Exchange:
    """One node's part in vouching. Times are ms of `Clock.node_ms` since its creation."""

    def __init__(
        self,
        name: NodeName,
        engine: Engine,
        clock: Clock,
        acknowledge: Callable[[Acks], None],
        on_vouched: Callable[[Sequence[Handle]], None],
        incarnation: bytes,
        seed: bytes,
    ) -> None:
        """`incarnation`: the id of this node's data directory. `seed`: random, for each process."""
        self._name = name
        self._incarnation = incarnation
        self._engine = engine
        self._clock = clock
        self._origin_ms = clock.node_ms()
        self._acknowledge = acknowledge
        """Gets the heartbeats of this node's members for which a majority has vouched."""
        self._on_vouched = on_vouched
        """Gets the sessions for which this node has vouched."""
        self.outbox: list[tuple[NodeName, peer_pb2.NodeMessage]] = []
        """Messages to send without a sync."""
        self.disks = SlowDisks(name, engine.poll_ms)
        self.reports = KeptReports()

        # Answering.
        self.voter = Voter()
        self._roster: Roster | None = None
        """The newest configuration in the log. The next three fields are derived from it."""
        self._voters = self.voter.voters
        self._others: Sequence[NodeName] = ()
        self._is_voter = False
        """Whether it votes; not while it replays its predecessor of the same name."""
        self._tail: _Tail | None = None
        """The unapplied entries, cached until the log or state changes."""
        self._prune_at_ms = PRUNE_EVERY_MS

        # Asking to vouch.
        self._waiting: dict[
            Handle, tuple[int, int, int, Report, Sequence[tuple[SlotIndex, Term]], bool]
        ] = {}
        """Each live session's newest heartbeat at this node: its sequence number, its arrival, the
        arrival of the oldest one that was unapplied then, its report, `taken` and `with_roles`. A
        tick removes it when it is applied or asked about."""
        self._polls: dict[int, Poll] = {}
        self._poll_numbers = count(int.from_bytes(hashlib.blake2b(seed, digest_size=6).digest()))
        """Poll numbers from a random start, so answers to earlier processes do not count."""
        self._tick_at_ms = 0

        # Asking for consent, as leader.
        self._consents = Consents(name, self.voter)
        self._asked: set[Expiry] = set()
        self._ask_again_ms: int | None = None
        """When to ask again for consent; None if none is lacking."""

    def now_ms(self) -> int:
        return self._clock.node_ms() - self._origin_ms

    def follow(self, state: State) -> None:
        """Notes changes of the log or state. Call it at the start too."""
        self._tail, now_ms = None, self.now_ms()
        if (roster := self._engine.roster[0]) is not self._roster:
            self._roster, self._voters, own = roster, Voters.of(roster), roster.node(self._name)
            self._others = [node.name for node in roster.nodes if node.name != self._name]
            is_own = own is not None and own.incarnation in (b"", self._incarnation)
            self._is_voter = is_own and self._name in self._voters.names
        self.voter.follow(state, self._voters, now_ms)
        if self.voter.unknown_up_to is None and state.feature_level >= VOUCHING_LEVEL:
            status = self._engine.status()
            self.voter.begin(state, status.last_index, abstaining=status.abstaining)
        if now_ms >= self._prune_at_ms:
            self._prune_at_ms = now_ms + PRUNE_EVERY_MS
            self.voter.prune(state, now_ms)

    def receive(
        self, state: State, peer: NodeName, message: peer_pb2.Vouching
    ) -> peer_pb2.NodeMessage | None:
        """Handles a message; returns any answer."""
        match message.WhichOneof("kind"):
            case "disk":
                self.disks.on_notice(peer, message.disk, self.now_ms())
            case "ask_vouch" if handles := self._vouch(state, message.ask_vouch):
                answer = peer_pb2.Vouched(poll=message.ask_vouch.poll, handles=handles)
                return peer_pb2.NodeMessage(vouching=peer_pb2.Vouching(vouched=answer))
            case "vouched":
                self._count(peer, message.vouched.poll, list(map(Handle, message.vouched.handles)))
            case "ask_consent":
                return self._consent(state, message.ask_consent)
        return None

    def due_in_ms(self, *, leads: bool) -> int | None:
        """Time until a step is needed, for `tick`, `check_expiries` or the kept reports."""
        now_ms = self.now_ms()
        times = [self._ask_again_ms] if leads and self._ask_again_ms is not None else []
        if self.disks.is_any_slow(now_ms) or self.reports:
            times.append(self._tick_at_ms)
        return min(times) - now_ms if times else None

    # ---- vouching ----

    def add_heartbeat(
        self,
        state: State,
        handle: Handle,
        sequence: int,
        report: Report,
        taken: Sequence[tuple[SlotIndex, Term]],
        with_roles: bool = False,
    ) -> None:
        since_ms = now_ms = self.now_ms()
        earlier = self._waiting.get(handle)
        if earlier is not None and earlier[0] > state.renewed[handle][1]:
            if earlier[0] > sequence:
                return
            since_ms = earlier[2]
        self._waiting[handle] = (sequence, now_ms, since_ms, report, taken, with_roles)

    def forget(self, handle: Handle) -> None:
        self._waiting.pop(handle, None)

    def on_snapshot(self, state: State) -> None:
        self._waiting = {h: beat for h, beat in self._waiting.items() if h in state.sessions}
        self.disks.changed_index = self.voter.snapshot_index = state.applied

    def tick(self, state: State, sync_running_ms: int = 0) -> None:
        """Sends notices and requests, but only while a disk is slow: they would make a shortage of
        CPU time worse."""
        now_ms = self.now_ms()
        if now_ms < self._tick_at_ms and not sync_running_ms:
            return
        self._tick_at_ms = now_ms + self._engine.poll_ms
        if state.feature_level < VOUCHING_LEVEL:
            return
        self.disks.on_sync(sync_running_ms, now_ms)
        if not self.disks.is_any_slow(now_ms):
            return
        if self.disks.is_notice_due(now_ms):
            notice = self.disks.take_notice(self._read_tail(state).transfer_index, now_ms)
            self._send(peer_pb2.Vouching(disk=notice), self._others)
        beats, size = [], 0
        for beat in self._take_late(state, sync_running_ms, now_ms):
            beats.append(beat)
            if (size := size + beat.ByteSize()) >= MESSAGE_BYTES:
                self._ask_to_vouch(state, beats)
                beats, size = [], 0
        if beats:
            self._ask_to_vouch(state, beats)

    def _take_late(self, state: State, running_ms: int, now_ms: int) -> list[peer_pb2.LateBeat]:
        """Takes the late heartbeats to vouch for. A running sync counts as half done."""
        share, late = LATE_SHARE, []
        if self.disks.has_fast_majority(self._voters, now_ms):
            share, running_ms = MINORITY_LATE_SHARE, 0
        for handle, waiting in list(self._waiting.items()):
            sequence, arrived_ms, since_ms, report, taken, with_roles = waiting
            if sequence > state.renewed[handle][1]:
                if now_ms - since_ms + running_ms < state.sessions[handle].ttl_ms // share:
                    continue
                if request := vouching.request_for(state, handle, now_ms - arrived_ms):
                    if with_roles:
                        request = request._replace(roles_index=state.applied)
                    beat = peer_pb2.LateBeat(
                        **request._asdict(),
                        sequence=sequence,
                        report=None if report is NO_REPORT else report_to_proto(report, sequence),
                        taken=[{"slot": slot, "term": term} for slot, term in taken],
                    )
                    late.append(beat)
            del self._waiting[handle]
        return late

    def _ask_to_vouch(self, state: State, beats: Sequence[peer_pb2.LateBeat]) -> None:
        number = next(self._poll_numbers)
        self._polls.pop(number - POLLS_MAX, None)
        self._polls[number] = Poll(self._voters, {Handle(b.handle): b.sequence for b in beats})
        message = peer_pb2.AskVouch(poll=number, voters=self._voters.id, beats=beats)
        self._send(peer_pb2.Vouching(ask_vouch=message), self._voters.names)
        self._count(self._name, number, self._vouch(state, message))

    def _vouch(self, state: State, message: peer_pb2.AskVouch) -> list[Handle]:
        if not self._votes_among(message.voters):
            return []
        log, now_ms, handles = self._read_tail(state).log, self.now_ms(), []
        for beat in message.beats:
            request = VouchRequest(
                Handle(beat.handle),
                LogIndex(beat.renewed_index),
                beat.wait_ms,
                LogIndex(beat.roles_index),
            )
            if self.voter.vouch(state, log, request, now_ms):
                self.reports.keep(beat)
                handles.append(request.handle)
        self._on_vouched(handles)
        return handles

    def _count(self, node: NodeName, number: int, handles: Sequence[Handle]) -> None:
        if (poll := self._polls.get(number)) and (acks := poll.count(node, handles)):
            if not poll.sequences:
                del self._polls[number]
            self._acknowledge(acks)

    def _read_tail(self, state: State) -> _Tail:
        if self._tail is None:
            self._tail = _read_unapplied(self._engine, state)
        return self._tail

    # ---- consent ----

    def check_expiries(self, state: State, due: Sequence[Expiry]) -> set[Handle]:
        """The sessions whose expiry an active leader may propose in this step. Asks for consent to
        the others."""
        now_ms = self.now_ms()
        agreed, lacking = self._consents.update(state, due, now_ms)
        if len(agreed) == len(due):
            self._ask_again_ms = None
        elif self._ask_again_ms is None or now_ms >= self._ask_again_ms:
            self._asked.clear()
            self._ask_again_ms = now_ms + min(self._engine.poll_ms + len(lacking), ASK_AGAIN_MAX_MS)
        new = [expiry for expiry in lacking if expiry not in self._asked]
        self._asked = set(lacking)
        for start in range(0, len(new), EXPIRIES_PER_MESSAGE):
            message = self._encode(new[start : start + EXPIRIES_PER_MESSAGE])
            self._send(peer_pb2.Vouching(ask_consent=message), self._voters.names)
        return {handle for handle, _ in agreed}

    def _consent(self, state: State, asked: peer_pb2.Expiries) -> peer_pb2.NodeMessage | None:
        if not self._votes_among(asked.voters):
            return None
        now_ms = self.now_ms()
        agreed = [expiry for expiry in _decode(asked) if self.voter.consent(state, expiry, now_ms)]
        if not agreed:
            return None
        reports = self.reports.latest(handle for handle, _ in agreed)
        return peer_pb2.NodeMessage(
            consent=peer_pb2.Consent(expiries=self._encode(agreed), kept=reports)
        )

    def count_consent(self, peer: NodeName, expiries: peer_pb2.Expiries) -> None:
        self._consents.count(peer, expiries.voters, _decode(expiries))

    def _encode(self, expiries: Sequence[Expiry]) -> peer_pb2.Expiries:
        handles, indexes = zip(*expiries, strict=True)
        return peer_pb2.Expiries(voters=self._voters.id, handles=handles, renewed_indexes=indexes)

    # ---- the other nodes ----

    def _votes_among(self, voters_id: str) -> bool:
        return self._is_voter and voters_id == self._voters.id

    def _send(self, message: peer_pb2.Vouching, nodes: Container[NodeName]) -> None:
        node_message = peer_pb2.NodeMessage(vouching=message)
        self.outbox += [(peer, node_message) for peer in self._others if peer in nodes]

    def awaited_disks(self) -> tuple[NodeName, ...]:
        now_ms = self.now_ms()
        return self.disks.awaited(self._voters, now_ms) if self.disks.is_any_slow(now_ms) else ()

    def knows_primaries(self, state: State) -> bool:
        """While there are `awaited_disks`: whether the primaries in this state are the latest, and
        can still have their leases."""
        now_ms = self.now_ms()
        has_leases = now_ms < self.voter.applied_ms + state.settings.lease_max_ms
        return has_leases and not self.disks.may_lack_change(state, self._voters, now_ms)


def _decode(message: peer_pb2.Expiries) -> list[Expiry]:
    indexes = map(LogIndex, message.renewed_indexes)
    return list(zip(map(Handle, message.handles), indexes, strict=False))


def _read_unapplied(engine: Engine, state: State) -> _Tail:
    """What the unapplied entries may do: anything, if they are missing because the leader's
    snapshot has replaced the log but not the state."""
    status = engine.status()
    unknown = _Tail(UnappliedLog(may_end_all=True), status.last_index)
    if status.first_index > state.applied + 1 or status.last_index > state.applied + UNAPPLIED_MAX:
        return unknown
    try:
        commands = {
            entry.index: decode_command(entry.command)
            for entry in engine.log_tail(state.applied).entries
            if entry.command and not is_renewal(entry.command)
        }
    except ValueError:
        return unknown
    grants = [index for index, one in commands.items() if isinstance(one, Transfer) and one.grants]
    return _Tail(vouching.scan_log(commands.values()), max(grants, default=LogIndex(0)))
