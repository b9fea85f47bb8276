"""The blocking API: the asyncio classes, run by an event loop in a background thread.

`is_primary` and `term` do not wait for that thread. They read the lease tracker's state and the
clock directly, so if the thread is stuck, the deadline passes and the member stops being primary.
"""

import asyncio
import contextvars
import threading
from _queue import SimpleQueue  # gevent may have replaced that of `queue`.
from collections.abc import Awaitable, Callable, Generator, Mapping, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import TracebackType
from typing import Self, TypedDict, Unpack

from coord.api.v1.member_pb2 import Open
from coord.client import aio
from coord.client.callbacks.blocking_calls import (
    BlockingCall,
    CallbackThread,
    CallQueue,
    check_blocking,
)
from coord.client.callbacks.calls import current_call
from coord.client.callbacks.libraries import package_of
from coord.client.callbacks.node_waits import POLL_S, until_overdue
from coord.client.member.options import Connector, SessionOptions
from coord.client.member.session import MemberSession
from coord.client.records import Change, ConnectionStatus, Grant, Health, MemberStatus, Primary
from coord.client.runtime.loop_thread import LoopCalls
from coord.client.transport.channel import Tls, Token
from coord.core.replication import Replication
from coord.errors import CoordError, Unavailable
from coord.interfaces import Clock, RandomSource
from coord.system import monotonic_s

UNDO_START_S = 3.0
"""Enough to withdraw a request for a session, and to close the session."""


class MemberOptions(TypedDict, total=False):
    """The keyword arguments of `coord.Member`."""

    endpoints: str | Sequence[str] | None
    address: str
    zone: str
    region: str
    priority: int
    weight: int
    capacity: int
    nofailover: bool
    labels: Mapping[str, str] | None
    stop_margin_ms: int | None
    drillable: bool
    witness: str
    state_file: str | Path | None
    open_timeout_ms: int
    join_in_background: bool
    tls: Tls | None
    token: Token | None
    discover: bool
    clock: Clock | None
    rng: RandomSource | None
    end_stuck_callbacks: bool
    track_work: bool
    failsafe_address: str
    failsafe_listen: str
    host_clock: str
    cluster: str
    _build: aio.BuildSession


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of `coord.Client`."""

    timeout_ms: int
    tls: Tls | None
    token: Token | None
    discover: bool
    clock: Clock | None
    rng: RandomSource | None
    cluster: str


class Member:
    """`coord.Member` for programs without asyncio.

    >>> with coord.sync.Member("payments", "gateway-1") as member:
    ...     grant = member.until_primary()
    ...     member.is_primary(), member.term() == grant.term
    (True, True)

    The callbacks are plain functions and may block. `on_promote` and `on_demote` run one at a time
    in one thread, so `on_demote` waits for a running `on_promote`; `is_primary` turns false at
    once. `on_at_risk` has its own thread, so that it cannot delay `on_demote`; the release waits
    for both. `sys.exit()` in a callback ends the process at once.
    """

    def __init__(
        self,
        group: str,
        member: str,
        *,
        on_promote: Callable[[Grant], object] | None = None,
        on_demote: Callable[[Grant], object] | None = None,
        on_at_risk: Callable[[Grant], object] | None = None,
        **options: Unpack[MemberOptions],
    ) -> None:
        inner = options.get("_build", MemberSession)

        def build(request: Open, connector: Connector, checked: SessionOptions) -> MemberSession:
            self.__session = inner(request, connector, replace(checked, awaits_at_risk=True))
            return self.__session

        options["_build"] = build
        self._callback_thread = CallbackThread(f"coord-{member}-callbacks")
        self._at_risk_thread = CallbackThread(f"coord-{member}-at-risk")
        self._member = aio.Member(
            group,
            member,
            on_promote=_in_thread(self._callback_thread, "on_promote", on_promote),
            on_demote=_in_thread(self._callback_thread, "on_demote", on_demote),
            on_at_risk=_in_thread(self._at_risk_thread, "on_at_risk", on_at_risk),
            **options,
        )
        self.group = group
        self.member = member
        self._calls = LoopCalls("member")
        self._work_threads: set[int] = set()
        """The threads that are in `run_while_primary`."""
        self._closing = False

    def start(self) -> None:
        """Joins the group, as `coord.Member.start` does. In a server that forks workers, call it
        in the worker."""
        self._closing = False
        joined = self.__session.runner is not None and not self.__session.runner.leaving
        try:
            self._calls.run(self._member.start())
        except CoordError:
            raise
        except BaseException:
            if self._calls.used and not joined:
                self._undo_start()
            raise

    def _undo_start(self) -> None:
        """After KeyboardInterrupt or an exception from a signal handler, the start may have
        succeeded, or may still be ending. The process must not exit before its session is closed,
        so further interruptions are ignored for a short time."""
        closed = contextvars.Context().run(self._calls.submit, self._close())
        if current_call() is not None:
            return
        deadline_s = monotonic_s() + UNDO_START_S
        while not closed.done() and (left_s := deadline_s - monotonic_s()) > 0:
            with suppress(BaseException):
                closed.result(left_s)
        closed.result()

    def close(self) -> None:
        """Stops the work and leaves the group. May be called repeatedly, from any thread and from
        a signal handler. In a callback or the work it does not wait, and in a forked child it does
        nothing."""
        if not self._calls.used:
            return
        self._closing = True
        # With an empty context, the member waits for the work even if that is the caller.
        closed = contextvars.Context().run(self._calls.submit, self._close())
        if current_call() is not None:
            self._calls.run(self._member.close())
        elif threading.get_ident() not in self._work_threads:
            while not futures.wait([closed], POLL_S).done:
                if self.__session.is_wait_overdue():
                    return
            closed.result()

    def run_while_primary(
        self,
        work: Callable[[Grant, threading.Event], object],
        slot: int = 0,
        *,
        stop_margin_ms: int | None = None,
        hang_timeout_ms: int | None = None,
    ) -> None:
        """Calls `work(grant, stop)` in this thread whenever this member owns the slot, and returns
        when the member is closed.

        `stop` is set where `coord.Member.run_while_primary` cancels: on demotion, and
        `stop_margin_ms` before the lease ends. The work must then return, or the process exits
        before the lease ends. A switchover or `close` waits for that, and for the jobs, threads and
        processes that the work has started. If it raises, the member logs that and steps down. In
        the main thread, SystemExit and KeyboardInterrupt reach the caller instead.

        With `hang_timeout_ms`, the work must call `still_working` at least that often. Otherwise
        the member logs where it hangs, sets `stop` and steps down.
        """
        check_blocking("work", work, "grant", "stop")
        queue: CallQueue = SimpleQueue()

        async def hand_to_caller(grant: Grant) -> None:
            stop = threading.Event()
            call = BlockingCall(work, grant, stop)

            def cancel() -> None:
                stop.set()
                call.withdraw()

            queue.put(call)
            try:
                await call.wait(cancel)
            finally:
                stop.set()  # For threads that the work has started.

        hand_to_caller.__module__ = package_of(work)  # It decides what counts as own code.
        running = self._started().submit(
            self._member.run_while_primary(
                hand_to_caller, slot, stop_margin_ms=stop_margin_ms, hang_timeout_ms=hang_timeout_ms
            )
        )
        try:
            self._work_threads.add(threading.get_ident())
            running.add_done_callback(lambda _: queue.put(None))
            while (call := queue.get()) is not None:
                call.execute(_raise_in_main_thread)
                if self._calls.inherited:
                    return  # The work has forked, and this is the child.
            running.result()
        finally:
            self._work_threads.discard(threading.get_ident())
            if not self._calls.inherited:
                running.cancel()
        if self._closing:
            self.close()  # The caller may exit next, so the slot has to be released by then.

    def still_working(self, slot: int = 0) -> None:
        """See `coord.Member.still_working`. Never blocks."""
        self._member.still_working(slot)

    def is_primary(self, slot: int = 0) -> bool:
        """Whether this process owns the slot right now. Each call compares the clock with the
        lease's deadline, and never blocks. Always false in a forked child."""
        return self._member.is_primary(slot)

    def term(self, slot: int = 0) -> int | None:
        """See `coord.Member.term`."""
        return self._member.term(slot)

    def terms(self) -> dict[int, int]:
        """See `coord.Member.terms`."""
        return self._member.terms()

    def lease_left_ms(self) -> int:
        """See `coord.Member.lease_left_ms`."""
        return self._member.lease_left_ms()

    def in_failsafe(self) -> bool:
        """See `coord.Member.in_failsafe`."""
        return self._member.in_failsafe()

    def connection(self) -> ConnectionStatus:
        """Whether this member is in contact with the cluster, and if not, why. Never blocks."""
        return self._member.connection()

    def primary(self, slot: int = 0) -> Primary | None:
        """See `coord.Member.primary`."""
        return self._member.primary(slot)

    def until_primary(self, slot: int = 0, timeout_ms: int | None = None) -> Grant:
        """Waits until this member owns the slot. Raises TimeoutError after `timeout_ms`, and
        Unavailable if the member is closed meanwhile."""
        timeout_s = None if timeout_ms is None else timeout_ms / 1000

        async def wait() -> Grant:
            async with asyncio.timeout(timeout_s), until_overdue(f"a slot of '{self.group}'"):
                return await self._member.until_primary(slot)

        return self._started().run(wait())

    def step_down(self, slot: int = 0) -> None:
        """Gives up a slot in favour of another eligible member. In a callback or the work, it does
        not wait for the release."""
        self._started().run(self._member.step_down(slot))

    def register_child(self, pid: int) -> None:
        """See `coord.Member.register_child`."""
        self._started().run(self._member.register_child(pid))

    def report(
        self,
        health: Health = "healthy",
        detail: str = "",
        progress: int | None = None,
        *,
        replication: Replication | None = None,
    ) -> None:
        """See `coord.Member.report`."""

        async def call() -> None:
            self._member.report(health, detail, progress, replication=replication)

        self._started().run(call())

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.__session.block_failed = isinstance(error, Exception)
        self.close()

    async def _close(self) -> None:
        try:
            await self._member.close()
        finally:
            self._callback_thread.stop()
            self._at_risk_thread.stop()

    def _started(self) -> LoopCalls:
        if not self._calls.used and not self._calls.inherited:
            raise Unavailable("the member has not joined its group: use `with`, or call start()")
        return self._calls


class Client:
    """`coord.Client` for programs without asyncio.

    >>> with coord.sync.Client() as client:
    ...     client.primary("payments").member
    'gateway-1'

    It connects on first use, so a server may create it before it forks its workers. Threads may
    share it.
    """

    def __init__(
        self, endpoints: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._client = aio.Client(endpoints, **options)
        self._calls = LoopCalls("client")

    def start(self) -> None:
        """Optional, because the client connects on first use. Raises ConfigError if gRPC cannot
        work in this process."""
        self._calls.run(self._client.start())

    def close(self) -> None:
        """Closes the connections and ends all watches. May be called repeatedly. In a forked child
        it does nothing."""
        if self._calls.used:
            self._calls.cancel()
            self._calls.run(self._client.close())

    def primary(
        self, group: str, slot: int = 0, *, key: str = "", local: bool = False
    ) -> Primary | None:
        """See `coord.Client.primary`."""
        return self._calls.run(self._client.primary(group, slot, key=key, local=local))

    def members(self, group: str) -> list[MemberStatus]:
        """See `coord.Client.members`."""
        return self._calls.run(self._client.members(group))

    def check_term(self, group: str, term: int, slot: int = 0) -> bool:
        """See `coord.Client.check_term`."""
        return self._calls.run(self._client.check_term(group, term, slot))

    def watch(self, group: str | None = None) -> Generator[Change, None, None]:
        """Yields the current state of every group (or of one), then each change, until the client
        is closed."""
        changes = self._client.watch(group)
        closes = self._calls.cancellations
        reading = asyncio.Lock()

        async def next_change() -> Change | None:
            async with reading, until_overdue("a change"):
                return await anext(changes, None)

        async def end() -> None:
            async with reading:  # An interrupted read may still be ending.
                await changes.aclose()

        try:
            while closes == self._calls.cancellations and (
                change := self._calls.run(next_change())
            ):
                yield change
        except Unavailable:
            if closes == self._calls.cancellations:
                raise
        finally:
            if self._calls.used:
                # The garbage collector may run this in any thread, including the loop's.
                self._calls.submit(end())

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()


def _in_thread(
    thread: CallbackThread, name: str, callback: Callable[[Grant], object] | None
) -> Callable[[Grant], Awaitable[None]] | None:
    if callback is None:
        return None
    check_blocking(name, callback, "grant")
    return lambda grant: thread.call(callback, grant)


def _raise_in_main_thread(error: BaseException) -> None:
    """In another thread, it would end only the work and leave the member primary."""
    if threading.current_thread() is threading.main_thread():
        raise error
