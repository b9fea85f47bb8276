"""Tells the other members when this standby may have lost commits that it acknowledged.

Without `sync_relay_log`, a standby acknowledges what is only in its host's memory. After a reboot
it is therefore unproven until it has caught up. So is a standby whose relay log is found damaged.
Its server says so from its first connection on, so that a successor learns it together with the
position, whatever its own settings are.
"""

import asyncio
import logging
from contextlib import suppress

from coord.agent.databases.lineage import continuity
from coord.agent.databases.mysql.config.layout import Log
from coord.agent.databases.mysql.replication.context import Context
from coord.agent.databases.mysql.server.state import UNPROVEN, ServerState
from coord.agent.databases.settings import SynchronousMode
from coord.agent.databases.storage.flags import Flag
from coord.errors import StorageError
from coord.system.files import sync_path

log = logging.getLogger("coord.agent")


async def check_relay_log(context: Context) -> None:
    """Makes a standby with a damaged relay log unproven. Call it before `before_start`."""
    server = context.server
    if not server.marked(Flag.BEHIND):
        return
    if damage := await server.relay_log_damage(rebooted=not continuity.unchanged(server.data)):
        log.warning("%s; it may lack acknowledged commits until it has caught up", damage)
        is_known = context.tracker.unproven  # As at each further start with the same damage.
        server.mark(Flag.UNSYNCED)
        context.tracker.reset()
        try:
            await server.keep_relay_log(damage, expendable=is_known)
        except StorageError as error:
            log.error("not repairing the relay log, since no copy can be kept: %s", error.message)
        else:
            server.repair_relay_log()  # This may hide the damage, so it follows the mark.


def before_start(context: Context) -> str:
    """Return the SQL that the server must run before it accepts connections."""
    if _acknowledges(context) and not context.server.syncs_relay_log:
        context.server.mark(Flag.UNSYNCED)
    return f"{context.control.set_note(UNPROVEN, on=True)};\n" if context.tracker.unproven else ""


async def update(context: Context, own: ServerState) -> None:
    """Updates Flag.UNSYNCED. Call it regularly, and before a reload's options apply."""
    server = context.server
    if _acknowledges(context) and not (own.syncs_relay_log and server.syncs_relay_log):
        server.mark(Flag.UNSYNCED)
    elif server.marked(Flag.UNSYNCED) and not (context.tracker.unproven or _at_risk(own)):
        await asyncio.to_thread(_sync_files, server.relay_log())
        if not context.tracker.unproven:  # It may have given up its relay log meanwhile.
            server.mark(Flag.UNSYNCED, on=False)
            log.info("all that it has acknowledged is on its disk")
    if own.unproven != (unproven := context.tracker.unproven):
        await server.query(context.control.set_note(UNPROVEN, on=unproven))


async def give_up_relay_log(context: Context) -> None:
    """Makes a standby unproven. Call it before discarding a relay log that it could not apply."""
    context.server.mark(Flag.UNSYNCED)
    context.tracker.reset()
    await context.server.query(context.control.set_note(UNPROVEN, on=True))


def _acknowledges(context: Context) -> bool:
    return context.settings.synchronous_mode != SynchronousMode.OFF and not context.settings.nosync


def _at_risk(own: ServerState) -> bool:
    """Whether it acknowledges unsynced events, as it briefly does even after a reload."""
    return own.ack_active and not own.syncs_relay_log


def _sync_files(relay_log: Log) -> None:
    try:
        for path in relay_log.files():
            with suppress(FileNotFoundError):  # It was applied.
                sync_path(path)
    except OSError as error:
        raise StorageError(f"cannot sync the relay log: {error}") from None
