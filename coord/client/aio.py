"""The asyncio skin: `Member` keeps a service in its group, `Client` finds the primary."""

import os
import socket
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from coord.api.v1 import member_pb2
from coord.client.callbacks import Callback
from coord.client.channel import Tls, endpoints_or_default
from coord.client.discovery import Client
from coord.client.driver import SessionDriver
from coord.client.records import HEALTH, Grant, Primary
from coord.client.registration import Registration
from coord.client.session import UNCONFIRMED_MAX, LeaseTracker
from coord.client.stream import ChannelPool
from coord.client.witness import VARIABLE, register, register_child
from coord.core.replication import Replication, shorten
from coord.errors import InvalidArgument, Unavailable
from coord.ports import Clock, RandomSource
from coord.system import SystemClock, SystemRandomSource
from coord.wire.replication import encode_replication

__all__ = ["Client", "Member"]


class Member:
    """One member of a group, for as long as the `async with` block lasts.

    >>> async def serve():
    ...     async with coord.Member("payments", "gateway-1", address="10.0.0.1:9001") as member:
    ...         tenure = await member.until_primary()
    ...         return tenure.slot, member.is_primary(), member.term() == tenure.term
    >>> asyncio.run(serve())
    (0, True, True)

    Entering waits for a session. It raises AlreadyExists if the member id is live elsewhere,
    NotFound if there is no such group, Unavailable if no node opened one within `open_timeout_ms`.
    Sessions lost later are replaced without a word. Leaving stops the work and says goodbye, so
    that a standby need not wait for the lease to end.

    Callbacks get a `Grant`, and may be functions or coroutine functions. Functions run in the
    event loop and must not block.
    `on_promote`: work may begin. If it raises, the member steps down.
    `on_demote`: authority is gone, stop the work. The slot moves on when this returns (or raises),
    so be quick. It cuts a running coroutine of `on_promote` short.
    `on_at_risk`: the lease ends soon unless a heartbeat gets through.
    """

    def __init__(
        self,
        group: str,
        member: str,
        *,
        endpoints: Sequence[str] | None = None,
        address: str = "",
        zone: str = "",
        region: str = "",
        priority: int = 0,
        weight: int = 100,
        capacity: int = 0,
        nofailover: bool = False,
        labels: Mapping[str, str] | None = None,
        on_promote: Callback | None = None,
        on_demote: Callback | None = None,
        on_at_risk: Callback | None = None,
        drillable: bool = False,
        witness: str = "",
        state_file: str | Path | None = None,
        open_timeout_ms: int = 30_000,
        tls: Tls | None = None,
        token: str | None = None,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
        tracker: LeaseTracker | None = None,
    ) -> None:
        """`endpoints` default to the environment variable COORD_ENDPOINTS (comma separated).

        `state_file` lets a restarted process go on as the same member; without it, its own id is
        live elsewhere until the old lease has run out. `drillable`: an operator's drill may really
        kill or freeze this process. `witness`: the socket of the coord-agent on this host, by
        default the environment variable COORD_WITNESS; with it a killed process is replaced at once
        instead of when its lease ends (see `register_child`). `tracker`: for a process that goes on with
        another's session (see `inheritance.py`).
        """
        self.group = group
        self.member = member
        self._endpoints = endpoints_or_default(endpoints)
        self._callbacks = (on_promote, on_demote, on_at_risk)
        self._state_file = state_file
        self._open_timeout_ms = open_timeout_ms
        self._tls = tls
        self._token = token
        self._clock = clock or SystemClock()
        self._rng = rng or SystemRandomSource()
        self._witness = witness or os.environ.get(VARIABLE, "")
        self._report = member_pb2.Beat(health=HEALTH["healthy"])
        self._tracker = tracker
        self._driver: SessionDriver | None = None
        self.pool_factory = self._alone
        """How it gets its connections; see `SharedConnection`."""
        self._open_request = member_pb2.Open(
            group=group,
            member=member,
            incarnation=f"{socket.gethostname()} pid {os.getpid()}",
            address=address,
            zone=zone,
            region=region,
            priority=priority,
            weight=weight,
            capacity=capacity,
            nofailover=nofailover,
            labels=labels or {},
            drillable=drillable,
        )

    def _alone(self) -> ChannelPool:
        return ChannelPool(
            self._endpoints,
            tls=self._tls,
            token=self._token,
            clock=self._clock,
            rng=self._rng,
        )

    def is_primary(self, slot: int = 0) -> bool:
        """Whether this process owns the slot at this instant. Reads the clock at every call; fails
        closed. Never true in a forked child. May be called from any thread."""
        return self.term(slot) is not None

    def term(self, slot: int = 0) -> int | None:
        """The fencing token under which the slot is owned; None without authority."""
        return None if self._driver is None else self._driver.claim.term(slot)

    def terms(self) -> dict[int, int]:
        """Every slot that is owned at this instant, with its term."""
        return {} if self._driver is None else self._driver.claim.terms()

    def lease_left_ms(self) -> int:
        """How long this member's slots stay its own if no further heartbeat gets through. Also runs
        while work that was asked back is being stopped."""
        return 0 if self._driver is None else self._driver.claim.left_ms()

    @property
    def lease_ms(self) -> int:
        """The whole lease of the present session."""
        return 0 if self._driver is None else self._driver.claim.lease_ms

    def set_update_callback(self, call: Callable[[], object]) -> None:
        """Has `call` run after all that the coordinator says: the lease may have got longer, or
        another member primary."""
        self._running().on_news = call

    def set_drill_handler(self, perform: Callable[[str, int, str], object]) -> None:
        """Has `perform` (kind, ms, the drill's id) do what a drill asks for, in place of doing it
        to this process."""
        self._running().perform_drill = perform

    def simulate_partition(self, for_ms: int) -> None:
        """For drills: neither says nor hears anything for so long, as if its network were cut."""
        self._running().cut_off(for_ms)

    def primary(self, slot: int = 0) -> Primary | None:
        """Who owns the slot, as this member was last told: a hint, possibly old. Groups of more
        than 16 slots are not told it."""
        return None if self._driver is None else self._driver.owners.get(slot)

    async def until_primary(self, slot: int = 0) -> Grant:
        """Returns as soon as the slot is owned. Does not wait for `on_promote` to end."""
        driver = self._running()
        await driver.until(lambda: driver.claim.term(slot) is not None)
        return Grant(self.group, slot, driver.claim.term(slot) or 0)

    async def step_down(self, slot: int = 0) -> None:
        """Gives a slot up in favour of another fit member. Returns when the work has stopped and
        the coordinator is being told; does nothing without authority."""
        if self.is_primary(slot):
            await self._running().step_down(slot)

    def report(
        self,
        health: str = "healthy",
        detail: str = "",
        progress: int | None = None,
        *,
        replication: Replication | None = None,
    ) -> None:
        """What goes with the heartbeats from now on: "healthy", "degraded" or "failed"; why; and
        how far the member's data is (a WAL position, say), for choosing the next primary.
        A standby whose `replication` says that it does not replicate gets no clients."""
        if health not in HEALTH:
            raise InvalidArgument(f"health is one of {', '.join(HEALTH)}, not '{health}'")
        before = (self._report.health, self._report.replication.state)
        self._report = member_pb2.Beat(
            health=HEALTH[health],
            detail=shorten(detail),
            progress=progress,
            replication=encode_replication(replication),
        )
        if self._driver is not None:
            self._driver.report = self._report
            if before != (self._report.health, self._report.replication.state):
                self.send_heartbeat()

    def send_heartbeat(self) -> None:
        """Sends a heartbeat now, and the next ones in the usual distance from it."""
        if self._driver is not None:
            self._driver.hurry()

    async def register_child(self, pid: int) -> None:
        """To be awaited BEFORE a child process works under this member's terms, so that its witness
        does not call the member dead while the child lives.

        Raises CoordError if the witness did not take note: then the child must not work. Without a
        witness there is nothing to note.
        """
        if self._open_request.witness:
            await register_child(self._witness, self._open_request.witness, pid)

    async def __aenter__(self) -> Self:
        if self._witness:
            self._open_request.witness = await register(self._witness, self.group, self.member)
        on_promote, on_demote, on_at_risk = self._callbacks
        self._joining = Registration(self._open_request, self._rng, self._state_file)
        await self._joining.load()
        self._driver = SessionDriver(
            self._open_request,
            self._joining,
            self.pool_factory(),
            on_promote=on_promote,
            on_demote=on_demote,
            on_at_risk=on_at_risk,
            tracker=self._tracker or LeaseTracker(UNCONFIRMED_MAX),
        )
        self._driver.report = self._report
        try:
            await self._driver.open(self._open_timeout_ms)
            await self._joining.saved()
        except BaseException:
            await self._driver.close()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        driver = self._running()
        try:
            await driver.leave()
            await self._joining.saved()
        finally:
            await driver.close()

    def _running(self) -> SessionDriver:
        if self._driver is None:
            raise Unavailable("the member has not joined yet: use it inside `async with`")
        return self._driver
