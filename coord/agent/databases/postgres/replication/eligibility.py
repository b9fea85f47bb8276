"""PostgreSQL-specific promotion checks, and the inputs to the shared lineage rules."""

import asyncio
from collections.abc import Iterable
from contextlib import closing, suppress

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.postgres.monitor import Context
from coord.agent.databases.postgres.server.local import Server
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.postgres.server.state import (
    read_final_state,
    read_identifier,
    read_state,
)
from coord.agent.databases.replication.history import History
from coord.agent.databases.storage.flags import Flag
from coord.errors import CoordError


def is_approved_upgrade(server: Server, group_state: GroupState) -> bool:
    """Whether the operator has declared this data the successor of the group's database."""
    control = server.control()
    approved = group_state.data and group_state.data == server.settings.upgraded_from
    return bool(approved and control and control.data != group_state.data)


def check_system_identifier(context: Context, group_state: GroupState) -> str:
    """Returns an error message if the local data is not the group's database, or else ""."""
    server, control = context.server, context.server.control()
    if (
        control is None
        or group_state.data in ("", control.data)
        or is_approved_upgrade(server, group_state)
    ):
        return ""
    return (
        f"{server.data} holds another database: its system identifier is {control.data}, that of "
        f"group {context.identity.group} is {group_state.data}. To replace it with a clone of the "
        f"primary: coord-agent reinit. If it is the primary's data after pg_upgrade, set "
        f'[postgres] upgraded_from = "{group_state.data}"'
    )


def manual_promotion_reason(context: Context, group_state: GroupState) -> str:
    """Why only an operator may promote this copy, whatever its position."""
    server, me = context.server, context.identity
    override = f"coordctl failover {me.group} --to {me.id}"
    if not group_state.data and server.keeps_upstream:
        return (
            f"it is a standby of a server that coord does not manage yet; start the agent there, "
            f"or stop that server and run: {override}"
        )
    if server.marked(Flag.REWIND) and me.id in group_state.promotable[1:]:
        return (
            f"it has left the primary's timeline and must be rewound; start another member, or "
            f"accept data loss: {override}"
        )
    return ""


async def read_peer(context: Context, address: str) -> History | None:
    """Reads another member's WAL position for `LineageTracker`; None if it cannot be used yet."""
    control = context.server.control()
    with closing(SqlSession(context.server, address)) as session:
        if control is None or await read_identifier(session) != control.data:
            return History()
        state = await read_final_state(session)
    at_end = state.received_lsn is not None or state.waits_for_wal
    if state.waits_for_archive and not at_end:
        # Its own WAL may go on. That matters if no other standby need have it.
        at_end = not (await context.group_record.read()).record.slack
    if state.in_recovery and not at_end:
        return None
    if state.needs_rewind or not state.in_recovery:
        last_primary = (await context.group_record.read()).record.primary
        if last_primary and context.lineage.addresses.get(last_primary) != address:
            return None  # Promoted by hand: its timeline is newer, but not the group's.
    return state.stored


async def any_has_checkpoint(context: Context, addresses: Iterable[str]) -> bool:
    """Whether one of these standbys has stored this server's last checkpoint. Returns at the first
    that has."""
    checkpoint = context.server.require_control().checkpoint

    async def has_it(address: str) -> bool:
        with suppress(CoordError), closing(SqlSession(context.server, address)) as session:
            state = await read_state(session)
            return state.in_recovery and state.stored_lsn > checkpoint
        return False

    reads = [asyncio.create_task(has_it(address)) for address in addresses]
    try:
        for answer in asyncio.as_completed(reads):
            if await answer:
                return True
        return False
    finally:
        for task in reads:
            task.cancel()
