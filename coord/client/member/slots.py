"""Follows the slots of a member's group: their owners, and whether a given one exists.

The number of slots can change, and the roles may lag behind that. So they only raise the suspicion
that a slot is missing, and a linearizable read confirms it. Slot 0 always exists.
"""

import asyncio
from asyncio.tasks import create_task, sleep
from numbers import Integral

from coord.api.v1 import discovery_pb2, member_pb2
from coord.api.v1.discovery_pb2_grpc import DiscoveryServiceStub
from coord.client.records import Primary
from coord.client.runtime.change_signal import ChangeSignal
from coord.client.transport.pool import ChannelPool
from coord.client.transport.refusals import call_past_refusals
from coord.core.spec import UINT32_MAX
from coord.errors import CoordError, InvalidArgument, NotFound, TooMuch, Unavailable
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

READ_TIMEOUT_MS = 2_000
RETRY_S = 0.5


def check_slot_number(slot: object) -> None:
    """Raises InvalidArgument for a slot that no group can have."""
    if not isinstance(slot, Integral) or int(slot) < 0:
        raise InvalidArgument(f"slot must be 0 or more, not {slot!r}")
    if int(slot) > UINT32_MAX:
        raise InvalidArgument(f"slot must be at most {UINT32_MAX}, not {slot}")


class GroupSlots:
    """How many slots the group has, and who owns them."""

    def __init__(self, group: str, pool: ChannelPool, changes: ChangeSignal) -> None:
        self._group = group
        self._pool = pool
        self._changes = changes
        self.reported = 0
        """0 before the first roles."""
        self.owners: dict[int, Primary] = {}
        self.listed = 0
        """The number of slots, or 0 if the group has too many for the roles to list."""
        self.reads = 0
        """How many reads have begun."""
        self.confirmed = (0, 0)
        """The number of the latest finished read, and its result."""
        self._reading: asyncio.Task[None] | None = None
        self._may_warn = False
        self._closed = False

    def follow_roles(self, roles: member_pb2.Roles) -> None:
        if roles.slot_count not in (0, self.reported):  # 0: the group is gone.
            self.reported, self._may_warn = roles.slot_count, True
            self._changes.notify()

    def follow_owners(self, roles: member_pb2.Roles) -> None:
        self.listed = len(roles.slots)
        self.owners = {
            slot.index: Primary(slot.owner, slot.owner_address, slot.term, slot.index)
            for slot in roles.slots
            if slot.owner
        }

    def error(self, slot: object, count: int) -> NotFound:
        message = f"group '{self._group}' has slots 0 to {count - 1}, not {slot!r}"
        return NotFound(message, group=self._group, slot=slot)

    def warn_if_missing(self, slot: object) -> None:
        """For callers that must not raise. Logs once for each number of slots. Thread-safe."""
        if self._may_warn and not (isinstance(slot, Integral) and 0 <= int(slot) < self.reported):
            self._may_warn = False
            log.warning("%s, so no member is its primary", self.error(slot, self.reported))

    async def require(self, slot: int) -> None:
        """Raises NotFound if a node confirms soon that the slot is missing."""
        check = SlotCheck(self, slot)
        await self._changes.until(
            lambda: check.raise_if_missing() or check.has_existed or self._closed, READ_TIMEOUT_MS
        )

    def confirm(self) -> None:
        """Begins a read, unless one is in progress."""
        if not self._closed and (self._reading is None or self._reading.done()):
            self.reads += 1
            self._reading = create_task(self._confirm())

    async def close(self) -> None:
        self._closed = True
        if self._reading is not None and self._reading.cancel():
            await asyncio.wait({self._reading})

    async def _confirm(self) -> None:
        self.reported = await self._read()
        self.confirmed = (self.reads, self.reported)
        self._changes.notify()

    async def _read(self) -> int:
        """A node that is asked for a slot beyond the last gives their number. Any other answer
        rules out no slot."""
        pool = self._pool
        request = discovery_pb2.GetPrimaryRequest(
            group=self._group, slot=UINT32_MAX, consistency=discovery_pb2.CONSISTENCY_LINEARIZABLE
        )
        tried: list[str] = []
        while True:
            endpoint, _ = pool.endpoints.pick(pool.clock.member_ms(), tried)
            tried = [] if endpoint in tried else [*tried, endpoint]
            try:
                await call_past_refusals(
                    pool,
                    endpoint,
                    DiscoveryServiceStub,
                    "GetPrimary",
                    request,
                    READ_TIMEOUT_MS / 1000,
                )
            except (Unavailable, TooMuch):
                await sleep(RETRY_S)
                continue
            except CoordError as error:
                if "slots" in error.facts:
                    return int(error.facts["slots"])
            return UINT32_MAX + 1


class SlotCheck:
    """Follows one call's slot. Raises InvalidArgument as `check_slot_number` does."""

    def __init__(self, count: GroupSlots, slot: int) -> None:
        check_slot_number(slot)
        self._count = count
        self._slot = slot
        self._outdated = count.reads
        """Reads up to this one may be from before the slot was added."""
        self.has_existed = slot == 0

    def raise_if_missing(self) -> bool:
        """Call it in the condition of a wait for the member's changes. Raises NotFound, or else
        returns False."""
        count, slot = self._count, self._slot
        read, confirmed = count.confirmed
        if slot < count.reported:
            self.has_existed, self._outdated = True, count.reads
        elif read > self._outdated and slot >= confirmed:
            raise count.error(slot, confirmed)
        elif count.reported:
            count.confirm()
        return False
