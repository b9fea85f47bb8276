"""Warnings about replication to and from other systems that a failover would break."""

from typing import Final

from coord.agent.databases.postgres.replication.slots import MEMBER_SLOT, ReplicationSlot
from coord.agent.databases.postgres.replication.verify import DURABLE
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.settings import SynchronousMode

WEAK_SUBSCRIPTIONS: Final = """
SELECT DISTINCT quote_ident(subname) FROM pg_subscription
WHERE subenabled AND lower(subsynccommit) <> ALL(%s) ORDER BY 1"""


def physical_slot_warning(slots: dict[str, ReplicationSlot]) -> str:
    """For slots that are in use, as by pg_receivewal or Barman."""
    used = (name for name, slot in slots.items() if slot.active and not slot.logical)
    names = ", ".join(sorted(name for name in used if not MEMBER_SLOT.fullmatch(name)))
    return names and (
        f"physical replication slots exist only on this server ({names}): after a failover, their "
        f"users must create them again, and may have missed WAL"
    )


async def subscription_warning(session: SqlSession, mode: SynchronousMode) -> str:
    """A subscription has its own synchronous_commit, which is off by default. It then confirms
    changes that no standby has, and the publisher does not send them to a successor again."""
    if mode == SynchronousMode.OFF:
        return ""
    names = ", ".join(name for (name,) in await session.query(WEAK_SUBSCRIPTIONS, list(DURABLE)))
    return names and (
        f"subscriptions can miss changes in a failover ({names}): run ALTER SUBSCRIPTION NAME SET "
        f"(synchronous_commit = on)"
    )
