"""Replication slots: a physical one for every other member, and failover of logical ones."""

import logging
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from coord.agent.databases.postgres.config.parameters import SLOT_SYNC_VERSION
from coord.agent.databases.postgres.server.local import slot_of
from coord.agent.databases.postgres.server.session import SqlSession

log = logging.getLogger("coord.agent")

MEMBER_SLOT: Final = re.compile(r"coord_\w+_[0-9a-f]{8}")
# Through JSON, because `failover` and `synced` exist only from version 17 on.
SLOTS: Final = """
SELECT slot_name, slot_type = 'logical', active, (restart_lsn - '0/0')::bigint,
    coalesce(wal_status = 'lost', false), xmin IS NOT NULL OR catalog_xmin IS NOT NULL,
    to_jsonb(slot) @> '{"failover": true}', to_jsonb(slot) @> '{"synced": true}', active_pid
FROM pg_replication_slots slot WHERE NOT temporary"""
CREATE: Final = "SELECT pg_create_physical_replication_slot(%s, %s)"
DROP: Final = "SELECT pg_drop_replication_slot(%s)"
ADVANCE: Final = "SELECT pg_replication_slot_advance(%s, %s::pg_lsn)"


class ReplicationSlot(NamedTuple):
    logical: bool
    active: bool
    restart_lsn: int | None
    lost: bool
    holds_xmin: bool
    failover: bool
    synced: bool
    pid: int | None = None
    """The process that uses it."""


async def read_slots(session: SqlSession) -> dict[str, ReplicationSlot]:
    return {name: ReplicationSlot(*rest) for name, *rest in await session.query(SLOTS)}


async def maintain_member_slots(
    session: SqlSession, members: Iterable[str], *, standby: bool
) -> dict[str, ReplicationSlot]:
    """Creates, replaces and drops physical slots. Returns the slots that it left unchanged.

    Standbys have them too, so that the others can follow at once after a promotion.
    """
    wanted, slots = set(map(slot_of, members)), await read_slots(session)
    for name, slot in list(slots.items()):
        if slot.logical or slot.active or not MEMBER_SLOT.fullmatch(name):
            continue
        # On a standby an xmin never advances, and would hold back vacuum on the primary.
        unusable = slot.lost or (standby and (slot.holds_xmin or slot.restart_lsn is None))
        if unusable or name not in wanted:
            if slot.lost and not standby:
                log.warning("replication slot %s was invalidated; recreating it", name)
            await session.query(DROP, name)
            del slots[name]
    for name in sorted(wanted - slots.keys()):
        await session.query(CREATE, name, standby)
    return slots


async def mirror_slots(
    session: SqlSession,
    own: dict[str, ReplicationSlot],
    primary: dict[str, ReplicationSlot],
    replayed: int,
) -> None:
    """Makes a standby retain the WAL that its primary retains for other members, and no more."""
    for name, slot in own.items():
        original = primary.get(name)
        if slot.active:
            continue
        if slot.failover and not slot.synced and original and original.failover:
            # PostgreSQL synchronizes no slot while a former primary has its own of that name.
            log.info("replacing logical slot %s with a copy of the primary's", name)
            await session.query(DROP, name)
        elif not slot.logical and slot.restart_lsn and MEMBER_SLOT.fullmatch(name):
            to = min(replayed, (original.restart_lsn if original else None) or replayed)
            if to > slot.restart_lsn:
                await session.query(ADVANCE, name, f"{to >> 32:X}/{to & 0xFFFFFFFF:X}")


def logical_slot_warning(slots: dict[str, ReplicationSlot], version: int) -> str:
    names = sorted(name for name, slot in slots.items() if slot.logical and not slot.failover)
    if not names:
        return ""
    remedy = "create them with failover = true"
    if version < SLOT_SYNC_VERSION:
        remedy = f"that needs PostgreSQL {SLOT_SYNC_VERSION} or later"
    return f"logical replication slots will not survive a failover ({', '.join(names)}): {remedy}"
