"""Reads the facts of rules.py from the stopped server's files, the nodes and other members.
Nothing here changes a file."""

import asyncio
import re
import struct
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from coord.agent.databases.lineage import continuity
from coord.agent.databases.lineage import rules as lineage
from coord.agent.databases.lineage.group_record import UNKNOWN, GroupState
from coord.agent.databases.lineage.rules import PromotionDecision, PromotionStep
from coord.agent.databases.postgres.config.binaries import data_version
from coord.agent.databases.postgres.monitor import Context, Monitor
from coord.agent.databases.postgres.replication import eligibility
from coord.agent.databases.postgres.replication.primary import PrimaryMonitor
from coord.agent.databases.postgres.replication.standby import StandbyMonitor
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.postgres.server.state import ServerState, read_identifier, read_state
from coord.agent.databases.postgres.start.rules import Fact
from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.timeline import ControlFile, restores
from coord.agent.databases.storage.flags import Flag
from coord.agent.drivers.base import RoleContext
from coord.errors import CoordError, Unavailable
from coord.system.timeouts import scaled

POLL_S: Final = 0.1
OFFLINE_S: Final = 2.0
"""How long a member with data waits for the coordinator, or a former primary for a successor or a
new term, before its server starts read-only."""
SOURCE_TIMEOUT_S: Final = 10.0
CHECKPOINT_RECORD_BYTES: Final = 120
"""The least space that a shutdown checkpoint takes in the WAL."""
END_OF_WAL: Final = 2**63
MIN_RECOVERY_POINT: Final = struct.Struct("=136xQI")
KNOWN_LAYOUTS: Final = range(13, 19)
"""The versions whose pg_control has the minimum recovery point and its timeline at that offset."""


@dataclass(frozen=True, slots=True)
class Source:
    """Another member's server that is open for writes."""

    address: str
    state: ServerState
    group_state: GroupState


class StartFacts:
    """What one attempt to start has found out. Methods raise CoordError."""

    source: Source
    """Set once SOURCE or SOURCE_NOW is true."""

    def __init__(self, context: Context, role_context: RoleContext, last: Monitor | None) -> None:
        """`last`: the monitor of the server's previous run."""
        self.role_context = role_context
        self.group_state = UNKNOWN
        """The group's record. UNKNOWN before `Step.READ_RECORD`, and if no node answered."""
        self.upstream = ""
        """The source's address, if there is one."""
        self.source_problem = "timed out"
        """Why no source was found. It keeps this value if the first query did not end in time."""
        self.foreign = ""
        """The error message, if the data are foreign."""
        self.reinit = False
        """An operator's request is being carried out, so the data may be unreadable."""
        self.claim: tuple[str, History] | None = None
        """The identifier and history that a primary records, if not those in pg_control."""
        self.kept_wal = False
        """`Step.KEEP_WAL` has run, so the archive's marks must be corrected before the standby
        starts."""
        self._context = context
        self._server = context.server
        self._last = last

    async def read(self, fact: Fact | Flag) -> bool:
        context, server, last = self._context, self._server, self._last
        term = self.role_context.term
        match fact:
            case Flag():
                return server.marked(fact)
            case Fact.TERM:
                return bool(term)
            case Fact.SAME_TERM:
                same = isinstance(last, PrimaryMonitor) and last.term == term and not last.problem
                return same and server.control() is not None
            case Fact.HAD_PROBLEM:
                return bool(last and last.problem)
            case Fact.STALLED:
                return isinstance(last, StandbyMonitor) and last.stalled
            case Fact.EMPTY:
                return server.control() is None
            case Fact.MANAGED:
                return server.is_managed
            case Fact.CLEAN:
                return self.control.clean
            case Fact.ONLINE:
                return self.group_state is not UNKNOWN
            case Fact.GROUP_HAS_DATA:
                return bool(self.group_state.data)
            case Fact.LAST_PRIMARY:
                return self.group_state.record.primary == context.identity.id
            case Fact.UPGRADED:
                return eligibility.is_approved_upgrade(server, self.group_state)
            case Fact.FOREIGN | Fact.FOREIGN_TO_SOURCE:
                group_state = self.group_state if fact is Fact.FOREIGN else self.source.group_state
                self.foreign = eligibility.check_system_identifier(context, group_state)
                return bool(self.foreign)
            case Fact.NEWEST_TIMELINE:
                own = History.postgres(self.control.timeline, END_OF_WAL)
                return not (await context.lineage.promotion(own, term)).reason
            case Fact.CURRENT:
                return await self._is_current()
            case Fact.SOURCE if server.control() is None:
                return await self._find_source(SOURCE_TIMEOUT_S, wait=True)
            case Fact.SOURCE:
                return await self._find_source(OFFLINE_S, wait=not server.is_standby)
            case Fact.SOURCE_NOW:
                self.reinit = await self._find_source(OFFLINE_S, wait=False)
                return self.reinit
            case Fact.OTHER_RESTORE:
                return self._is_from_other_restore()
            case Fact.DIVERGED:
                return self._has_diverged()
            case Fact.SOURCE_STALE:
                return self.repair.action not in (PromotionStep.REWIND, PromotionStep.RECLONE)
            case Fact.REWINDABLE:
                return self.repair.action is PromotionStep.REWIND
            case Fact.HANDED_OVER:
                return self._has_handed_over()

    # ---- the data ----

    @cached_property
    def control(self) -> ControlFile:
        return self._server.require_control()

    def checkpointed(self, beyond: int = 0) -> History:
        """The history up to the last checkpoint, and so many bytes beyond."""
        return self._history(self.control.timeline, self.control.checkpoint + beyond)

    def replayed(self) -> History:
        """What the server has at least replayed. For a crashed primary that has since reached the
        end of its WAL as a standby, this is all that it has."""
        replayed, data = self.checkpointed(), self._server.data
        if data_version(data) in KNOWN_LAYOUTS:
            stored = (data / "global/pg_control").read_bytes()
            position, timeline = MIN_RECOVERY_POINT.unpack_from(stored)
            replayed |= self._history(timeline, position)
        return replayed

    def _history(self, timeline: int, position: int) -> History:
        """Empty if the timeline's history file is missing."""
        text = "" if timeline == 1 else self._history_file(timeline)
        return History() if text is None else History.postgres(timeline, position, text)

    def _history_file(self, timeline: int) -> str | None:
        file = self._server.data / f"pg_wal/{timeline:08X}.history"
        return file.read_text(errors="replace") if file.exists() else None

    async def _is_current(self) -> bool:
        """After a clean shutdown, pg_control says where the WAL ends."""
        tracker, own = self._context.lineage, self.checkpointed(CHECKPOINT_RECORD_BYTES)
        decision = await tracker.promotion(own, self.role_context.term)
        # It keeps its timeline, so no member that is down may be ahead of it.
        current = tracker.verified or continuity.unchanged(self._server.data)
        current = current or all(tracker.peers.values())
        return current and decision.action is PromotionStep.PROMOTE and not decision.reason

    # ---- the data compared with the source ----

    async def _find_source(self, timeout_s: float, *, wait: bool) -> bool:
        """`wait`: keep trying until the timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while True:
                    try:
                        self.source = await _read_source(self._context)
                        self.upstream = self.source.address
                        return True
                    except CoordError as error:
                        self.source_problem = error.message
                    if not wait:
                        break
                    await asyncio.sleep(scaled(POLL_S))
        return False

    def _has_diverged(self) -> bool:
        """Goes by the files: a diverged standby that has the new history file refuses to start."""
        source = self.source.state
        replayed = self.replayed() - source.unflushed
        return source.knows_ancestry and not source.applied.contains(replayed)

    def _is_from_other_restore(self) -> bool:
        """Goes by what was replayed: restore_command may have brought files of a newer timeline."""
        server, source = self._server, self.source.state
        timeline = max(self.control.timeline, self.replayed().timeline)
        own, theirs = restores(self._history_file(timeline) or ""), restores(source.history_file)
        if not server.is_standby or server.marked(Flag.REWIND) or server.marked(Flag.CLONE):
            return own != theirs
        # A new clone from an older backup has yet to replay the restore, and nothing of its own.
        catching_up = own < theirs and not (self._has_diverged() or server.marked(Flag.VERIFIED))
        return own != theirs and source.knows_ancestry and not catching_up

    def _has_handed_over(self) -> bool:
        if not self.control.clean or self._server.marked(Flag.REWIND):
            return False
        own, source = self.checkpointed(1), self.source.state
        return bool(own) and source.knows_ancestry and source.applied.contains(own)

    @cached_property
    def repair(self) -> PromotionDecision:
        """What the lineage rules allow for a copy that cannot follow as it is."""
        server, source, record = self._server, self.source.state, self.source.group_state.record
        segments = (path.name for path in (server.data / "pg_wal").iterdir())
        timelines = [int(name[:8], 16) for name in segments if re.fullmatch("[0-9A-F]{24}", name)]
        timeline = max([self.control.timeline, *timelines])
        if server.is_standby and not server.marked(Flag.REWIND):
            return lineage.following(self.checkpointed(), source.applied, record, log_missing=True)
        # Only recovery would show where its WAL ends.
        own = self._history(timeline, END_OF_WAL) or History.postgres(timeline, END_OF_WAL)
        # pg_rewind takes equal timeline numbers for equal histories, and does nothing.
        can_rewind = timeline != source.timeline and not server.marked(Flag.CLONE)
        decision = lineage.following(own, source.applied, record, can_rewind=can_rewind)
        return replace(decision, reason=f"its timeline {timeline} is not the primary's")


async def _read_source(context: Context) -> Source:
    owner = await context.group_record.client.primary(context.identity.group)
    if owner is None or owner.member == context.identity.id:
        raise Unavailable("no other member is primary")
    group_state = await context.group_record.read()
    with closing(SqlSession(context.server, owner.address)) as session:
        state, identifier = await read_state(session), await read_identifier(session)
    if (
        state.in_recovery
        or identifier != group_state.data
        or group_state.record.primary != owner.member
    ):
        raise Unavailable(f"{owner.member} is not open for writes yet")
    return Source(owner.address, state, group_state)
