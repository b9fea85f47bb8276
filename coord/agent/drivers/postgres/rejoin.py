"""Before a standby starts: clones or rewinds its data if that is needed and a primary is open."""

import asyncio
import logging
import re
import struct
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from coord.agent.drivers import lineage
from coord.agent.drivers.flags import Flag
from coord.agent.drivers.group_record import GroupState
from coord.agent.drivers.history import History
from coord.agent.drivers.lineage import PromotionStep
from coord.agent.drivers.postgres.binaries import data_version
from coord.agent.drivers.postgres.clone import Cloner
from coord.agent.drivers.postgres.monitor import Context
from coord.agent.drivers.postgres.server import Server
from coord.agent.drivers.postgres.session import SqlSession
from coord.agent.drivers.postgres.state import ServerState, read_identifier, read_state
from coord.agent.drivers.postgres.timeline import ControlFile, restores
from coord.errors import CoordError, StorageError, Unavailable

log = logging.getLogger("coord.agent")

POLL_S: Final = 0.1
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


async def find_source(context: Context, timeout_s: float, *, wait: bool) -> Source:
    """Finds a writable primary. Raises Unavailable. `wait`: keep trying until the timeout."""
    problem = "timed out"
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    return await _read_source(context)
                except CoordError as error:
                    problem = error.message
                if not wait:
                    break
                await asyncio.sleep(POLL_S)
    raise Unavailable(f"no primary to copy from: {problem}")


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


def stored_history(server: Server, timeline: int, position: int) -> History:
    """The history of the data on disk; empty if the timeline's history file is missing."""
    if timeline == 1:
        return History.postgres(timeline, position)
    try:
        text = (server.data / f"pg_wal/{timeline:08X}.history").read_text(errors="replace")
    except FileNotFoundError:
        return History()
    return History.postgres(timeline, position, text)


def replayed_history(server: Server, control: ControlFile) -> History:
    """What a stopped server has at least replayed. For a crashed primary that has since reached
    the end of its WAL as a standby, this is all that it has."""
    replayed = stored_history(server, control.timeline, control.checkpoint)
    if data_version(server.data) in KNOWN_LAYOUTS:
        stored = (server.data / "global/pg_control").read_bytes()
        position, timeline = MIN_RECOVERY_POINT.unpack_from(stored)
        replayed |= stored_history(server, timeline, position)
    return replayed


def needs_repair(server: Server, control: ControlFile, source: Source) -> bool:
    """Raises StorageError if only an operator may replace this copy."""
    marked = not server.is_standby or server.marked(Flag.REWIND) or server.marked(Flag.CLONE)
    # A diverged standby that has seen the new history file refuses to start, so it cannot be asked.
    contained = source.state.applied.contains(replayed_history(server, control))
    diverged = source.state.knows_ancestry and not contained
    own, theirs = _own_restores(server, control), restores(source.state.history_file)
    # A new clone from an older backup has yet to replay the restore, and has nothing of its own.
    catching_up = own < theirs and not (marked or diverged or server.marked(Flag.VERIFIED))
    if own != theirs and not catching_up and (marked or source.state.knows_ancestry):
        # A restore keeps the system identifier, and may have been as unintended as a new database.
        raise StorageError(
            f"a restored backup separates {server.data} from the primary's data, so it may have "
            f"commits that the primary lacks. To replace it with a clone of the primary: "
            f"coord-agent reinit. To continue with these data instead, stop all agents, delete "
            f"the group, create it again, and start this agent first",
            directory=server.data,
        )
    if diverged and not marked:
        server.mark(Flag.REWIND)
    return marked or diverged


async def repair(context: Context, cloner: Cloner, control: ControlFile, source: Source) -> None:
    """Rewinds or clones, unless the lineage rules require this copy to be kept."""
    server = context.server
    segments = (path.name for path in (server.data / "pg_wal").iterdir())
    timelines = [int(name[:8], 16) for name in segments if re.fullmatch("[0-9A-F]{24}", name)]
    timeline = max([control.timeline, *timelines])
    diverged = not server.is_standby or server.marked(Flag.REWIND)
    if diverged:  # Only recovery would show where its WAL ends.
        own = stored_history(server, timeline, END_OF_WAL) or History.postgres(timeline, END_OF_WAL)
    else:
        own = stored_history(server, control.timeline, control.checkpoint)
    decision = lineage.following(
        own,
        source.state.applied,
        source.group_state.record,
        # pg_rewind takes equal timeline numbers for equal histories, and does nothing.
        can_rewind=timeline != source.state.timeline and not server.marked(Flag.CLONE),
        log_missing=not diverged,
    )
    reason = f"its timeline {timeline} is not the primary's" if diverged else decision.reason
    if decision.action is PromotionStep.REWIND and _handed_over(server, control, source):
        context.lineage.reset()
        await context.write(partial(server.mark, Flag.STANDBY))
    elif decision.action is PromotionStep.REWIND:
        log.info("rewinding to the data of %s", source.address)
        context.lineage.reset()
        await cloner.rewind(source.address, expendable=decision.expendable)
    elif decision.action is PromotionStep.RECLONE:
        await clone(context, cloner, source, reason, expendable=decision.expendable)


def _own_restores(server: Server, control: ControlFile) -> set[str]:
    """Goes by what was replayed: restore_command may have brought files of a newer timeline."""
    timeline = max(control.timeline, replayed_history(server, control).timeline)
    file = server.data / f"pg_wal/{timeline:08X}.history"
    return restores(file.read_text(errors="replace")) if file.exists() else set()


def _handed_over(server: Server, control: ControlFile, source: Source) -> bool:
    """Whether the source has replayed this former primary's shutdown checkpoint, which is its last
    record. Commits may be waiting for this copy, and pg_rewind would find nothing to do."""
    if not control.clean or server.marked(Flag.REWIND) or not server.is_managed:
        return False
    own = stored_history(server, control.timeline, control.checkpoint + 1)
    return bool(own) and source.state.knows_ancestry and source.state.applied.contains(own)


async def clone(
    context: Context, cloner: Cloner, source: Source, reason: str, *, expendable: bool = False
) -> None:
    log.info("cloning the data of %s: %s", source.address, reason)
    context.lineage.reset()
    await cloner.clone(source.address, reason=reason, expendable=expendable)
