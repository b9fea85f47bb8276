"""The asyncio API: `Member` joins a group and holds its lease, `Client` looks up the primary."""

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self, TypeAlias

from coord.api.v1 import member_pb2
from coord.client.callbacks.calls import check_callback
from coord.client.callbacks.sequencer import Callback
from coord.client.discovery import Client
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.session import MemberSession
from coord.client.member.slots import check_slot_number
from coord.client.member.work import Work, WorkRunner
from coord.client.records import HEALTH, ConnectionStatus, Grant, Health, Primary
from coord.client.transport.channel import Tls, Token
from coord.client.transport.directory import NodeDirectory
from coord.client.witness import VARIABLE
from coord.core.ids import SessionId
from coord.core.replication import Replication
from coord.errors import InvalidArgument
from coord.interfaces import Clock, RandomSource
from coord.wire.api import opening_from_proto

__all__ = ["Client", "Member"]

BuildSession: TypeAlias = Callable[[member_pb2.Open, Connector, SessionOptions], MemberSession]
"""Builds the session from the checked arguments. `sync`, `SharedConnection` and `testing` pass
their own."""


class Member:
    """A member of a group, in an `async with` block or between `start` and `close`.

    >>> async def serve():
    ...     async with coord.Member("payments", "gateway-1", address="10.0.0.1:9001") as member:
    ...         grant = await member.until_primary()
    ...         return grant.slot, member.is_primary(), member.term() == grant.term
    >>> asyncio.run(serve())
    (0, True, True)

    Entering the block calls `start`, and leaving it calls `close`. A session that is lost in
    between is reopened automatically. Most services need only `run_while_primary`.

    Callbacks receive a `Grant` and may be functions or coroutine functions. Functions run in the
    event loop and must not block. Exceptions are logged; SystemExit and KeyboardInterrupt also end
    the main thread's event loop.

    - `on_promote`: start the work. Callers are sent to the member when this has returned, or,
      unless `run_while_primary` waits for it, after 10 s. If it raises, the member steps down.
    - `on_demote`: the member is no longer primary; stop the work. The slot moves when this returns
      or raises, so keep it short. A running `on_promote` coroutine is cancelled first. Without a
      renewal, it is called `stop_margin_ms` before the lease ends. If the lease is renewed after
      all, `on_promote` follows with the same term.
    - `on_at_risk`: the lease ends soon unless a heartbeat is acknowledged.

    Code that has not stopped when the lease ends, or within the group's `release_timeout`, ends the
    process with status 70. docs/how-to/sdk-stopping.md says which threads and processes count.
    """

    def __init__(
        self,
        group: str,
        member: str,
        *,
        endpoints: str | Sequence[str] | None = None,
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
        stop_margin_ms: int | None = None,
        drillable: bool = False,
        witness: str = "",
        state_file: str | Path | None = None,
        open_timeout_ms: int = 30_000,
        join_in_background: bool = False,
        tls: Tls | None = None,
        token: Token | None = None,
        discover: bool | NodeDirectory = True,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
        end_stuck_callbacks: bool = True,
        track_work: bool = True,
        failsafe_address: str = "",
        failsafe_listen: str = "",
        host_clock: str = "",
        cluster: str = "",
        _build: BuildSession = MemberSession,
    ) -> None:
        """`member` is the member's id, which must be unique in `group`.

        - `endpoints` are the nodes' gRPC addresses, as a list or separated by commas. The default
          is the environment variable COORD_ENDPOINTS.
        - `address` is where clients reach this member. coord only passes it on, as it does
          `labels`.
        - `priority` ranks otherwise equal members: the highest becomes primary. `zone` and `region`
          say where the member runs, for drains and the group's `zone_preference`. A member with
          `nofailover` is promoted only if an operator names it.
        - In an active-active group, a member's share of the slots is proportional to its `weight`,
          but at most `capacity` slots, unless that is 0.
        - `stop_margin_ms` is how long before the lease ends the callbacks and the work are told to
          stop: by default a quarter of the lease, and at most half. With 0, the member is primary
          until the lease ends. Its code then has the group's `release_timeout` to stop, and can
          work beside the next primary.
        - `open_timeout_ms` is how long `start` waits for a node to answer.
        - With `join_in_background`, `start` does not wait for the cluster. The member is a standby
          until it has joined, and keeps trying through outages and refusals (see `connection`).
        - `cluster` is the cluster's identity as `coordctl status` shows it, by default the
          environment variable COORD_CLUSTER. Without it, the member stays with the first cluster
          that it reaches, and with a `state_file` also after a restart.
        - `discover`: also use the cluster's other nodes when `endpoints` fail. Turn it off if all
          traffic must pass through a proxy.
        - `token` is the token itself, the `Path` of a file that holds it, or a function that
          returns it. Files, also those of `tls`, and functions are read again for new connections.
        - `state_file` lets a restarted process resume as the same member. Without it, the process
          joins as a new one when the old lease has run out. In failsafe mode, it also keeps the
          proof of a clean stop across a reboot.
        - `drillable` allows an operator's drill to kill or freeze this process.
        - `witness` is the socket of the coord-agent on this host, by default the environment
          variable COORD_WITNESS. With it, a killed process is replaced at once instead of when its
          lease ends (see `register_child`).
        - `clock` and `rng` replace the system's clock and random numbers, for coord's own tests.
        - With `end_stuck_callbacks=False`, code that does not stop is neither cancelled again nor
          ends the process. The member stays out of the group until that code returns.
        - With `track_work=False`, a release neither cancels nor waits for the tasks, jobs, threads
          and processes that the work and `on_promote` have started. You must stop them yourself.
        - `failsafe_address` (HOST or HOST:PORT) is where the other members reach this one if the
          group is in failsafe mode. The default is a free port, on this host's address towards the
          nodes. `failsafe_listen` is the address to bind if that differs, as behind NAT.
        - `host_clock` notices a pause of this virtual machine: "rtc", the path of a PTP device, or
          "off". The default is the environment variable COORD_HOST_CLOCK, or else the RTC if there
          is one.
        """
        callbacks = {"on_promote": on_promote, "on_demote": on_demote, "on_at_risk": on_at_risk}
        for name, callback in callbacks.items():
            if callback is not None:
                check_callback(name, callback, "grant")
        if stop_margin_ms is not None and not stop_margin_ms >= 0:
            raise InvalidArgument(
                f"stop_margin_ms must be 0 or more, or None for a quarter of the lease, not "
                f"{stop_margin_ms}"
            )
        self.group = group
        self.member = member
        request = member_pb2.Open(
            group=group,
            member=member,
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
        connector = Connector(endpoints, tls, token, discover, clock, rng, cluster, host_clock)
        options = SessionOptions(
            on_promote=on_promote,
            on_demote=on_demote,
            on_at_risk=on_at_risk,
            stop_margin_ms=None if stop_margin_ms is None else int(stop_margin_ms),
            witness=witness or os.environ.get(VARIABLE, ""),
            state_file=state_file,
            open_timeout_ms=open_timeout_ms,
            join_in_background=join_in_background,
            end_stuck_callbacks=end_stuck_callbacks,
            track_work=track_work,
            failsafe=FailsafeAddresses(failsafe_address, failsafe_listen),
        )
        # Two underscores, because an application's subclass may well have a `_session`.
        self.__session = _build(request, connector, options)
        if join_in_background:
            # The nodes' own check, whose refusal would reach no caller.
            opening_from_proto(request, SessionId(b""))

    def is_primary(self, slot: int = 0) -> bool:
        """Whether this process owns the slot right now. Each call compares the clock with the
        lease's deadline, without asking a node. It turns false earlier if the slot has code to
        stop: at the stop margin with `on_promote` or `on_demote`, and otherwise at half of it.
        Always false in a forked child, and for a slot that the group lacks. Thread-safe."""
        return self.term(slot) is not None

    def term(self, slot: int = 0) -> int | None:
        """The slot's term (its fencing token), or None if this member is not its primary.
        Thread-safe."""
        return self.__session.term(slot)

    def terms(self) -> dict[int, int]:
        """Slot -> term, for every slot that this member owns right now."""
        return self.__session.terms()

    def lease_left_ms(self) -> int:
        """How long this member keeps its slots if no further heartbeat is acknowledged. Stays
        positive while the work on a slot that is being released stops."""
        return self.__session.lease_left_ms()

    def in_failsafe(self) -> bool:
        """Whether this member is primary only because the other members promise not to take over,
        while no heartbeat is acknowledged."""
        return self.__session.in_failsafe()

    def connection(self) -> ConnectionStatus:
        """Whether this member is in contact with the cluster, and if not, why. It asks no node,
        and notices nodes that have fallen silent after one lease. Thread-safe."""
        return self.__session.connection()

    @property
    def lease_ms(self) -> int:
        """The lease duration of the current session."""
        return self.__session.lease_ms

    def set_update_callback(self, call: Callable[[], object]) -> None:
        """Runs `call` after each message from the coordinator, which may have extended the lease or
        named another primary, and when promises extend the lease in failsafe mode."""
        check_callback("the update callback", call)
        self.__session.require_runner().on_update = call

    def set_drill_handler(self, perform: Callable[[str, int, str], object]) -> None:
        """Makes drills call `perform(kind, duration_ms, drill_id)` instead of killing or freezing
        this process."""
        check_callback("the drill handler", perform, "kind", "duration_ms", "drill_id")
        self.__session.require_runner().perform_drill = perform

    def simulate_partition(self, for_ms: int) -> None:
        """For drills: drops all messages to and from the coordinator for `for_ms`."""
        self.__session.require_runner().simulate_partition(for_ms)

    def primary(self, slot: int = 0) -> Primary | None:
        """The slot's owner as last reported to this member; may be stale. Not reported in groups of
        more than 16 slots."""
        return self.__session.primary(slot)

    async def until_primary(self, slot: int = 0) -> Grant:
        """Waits until this member owns the slot. Does not wait for `on_promote` to finish. Raises
        Unavailable if `close` is called meanwhile, and NotFound if the group has no such slot."""
        return Grant(self.group, slot, await self.__session.until_primary(slot))

    async def run_while_primary(
        self,
        work: Work,
        slot: int = 0,
        *,
        stop_margin_ms: int | None = None,
        hang_timeout_ms: int | None = None,
    ) -> None:
        """Runs `await work(grant)` whenever this member owns the slot, until this call is cancelled
        or the member is closed. Both cancel the work and wait for it to end.

        The work starts after `on_promote` has returned. On demotion it is cancelled, and the slot
        is released only after it has ended, with the jobs, tasks, threads and processes that it has
        started. It is also cancelled `stop_margin_ms` before the lease ends, and started again if
        the lease is renewed after all. The default is the member's margin, or a quarter of the
        lease if that is 0. Just before the lease ends, its cleanup is cancelled too, and then the
        process exits. Pass blocking code to `coord.run_blocking`.

        If the work raises, the member logs that and steps down, as for `on_promote`. If it returns,
        the member stays primary. In both cases it starts again at the next promotion.

        Raises NotFound if the group has no such slot. If the slot is removed later, this waits for
        its return.

        With `hang_timeout_ms`, the work must call `still_working` at least that often. Otherwise
        the member logs where it hangs, and steps down as if it had raised.
        """
        runner = self.__session.require_runner()
        await WorkRunner(runner, work, slot, stop_margin_ms, hang_timeout_ms).run()

    def still_working(self, slot: int = 0) -> None:
        """Restarts the `hang_timeout_ms` of the slot's work. Does nothing if no such work runs.
        Thread-safe, and cheap enough for every step of the work."""
        self.__session.still_working(slot)

    async def step_down(self, slot: int = 0) -> None:
        """Gives up a slot in favour of another eligible member. Returns once the work has stopped
        and the release is queued; in a callback or the work, it does not wait. Does nothing unless
        this member is primary. The group's routers, if any, drain first. Raises NotFound if the
        group has no such slot."""
        check_slot_number(slot)
        await self.__session.step_down(slot)

    def report(
        self,
        health: Health = "healthy",
        detail: str = "",
        progress: int | None = None,
        *,
        replication: Replication | None = None,
    ) -> None:
        """Sets the status that heartbeats carry from now on. Thread-safe.

        `health` is "healthy", "degraded" or "failed", and `detail` says why. A primary that
        reports "failed" does not count as serving. `progress` is how recent the member's data is
        (a WAL position, for example) and is used to choose the next primary. A standby whose
        `replication` shows that it is not replicating gets no client traffic.
        """
        if health not in HEALTH:
            raise InvalidArgument(f"health must be one of {', '.join(HEALTH)}, not '{health}'")
        self.__session.report(health, detail, progress, replication)

    def send_heartbeat(self) -> None:
        """Sends a heartbeat now. Later ones follow it at the usual interval."""
        self.__session.send_heartbeat()

    async def register_child(self, pid: int) -> None:
        """Await this BEFORE a child process works under this member's terms, so that the witness
        does not report the member dead while the child is alive.

        Raises CoordError if the witness did not record the child, which then must not work. Does
        nothing without a witness.
        """
        await self.__session.register_child(pid)

    async def start(self) -> None:
        """Joins the group. Does nothing if the member has joined already.

        If the member id is still in use, as after a crash, this waits for the old lease to end. It
        raises AlreadyExists if the other process keeps renewing that lease, NotFound if there is no
        such group, and Unavailable if no node answers for `open_timeout_ms`.

        A start that fails or is cancelled closes the member first, and may be repeated. It waits
        briefly to end a session that it has requested, which otherwise ends with its lease. Until
        it is closed, the member belongs to this event loop, and raises Conflict in any other.

        With `join_in_background`, it neither waits for a node nor raises these errors. It still
        raises for a mistake on this host, such as a certificate file that does not exist. If
        `token` is a function, however, the credentials are read and retried in the background.
        """
        await self.__session.start()

    async def close(self) -> None:
        """Stops the work and leaves the group, so that a standby need not wait for the lease to
        end. May be called repeatedly, and before `start`. It continues if the caller is cancelled.
        In a callback or the work, it does not wait. The group's routers, if any, drain first."""
        await self.__session.close()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.__session.left_block, self.__session.block_failed = True, isinstance(error, Exception)
        await self.close()
