"""The blocking API: the asyncio classes, run by an event loop in a background thread.

`is_primary` and `term` do not wait for that thread. They read the lease tracker's state and the
clock directly, so if the thread is stuck, the deadline passes and the member stops being primary.
"""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypedDict, TypeVar, Unpack

from coord.client import aio
from coord.client.channel import Tls, Token
from coord.client.records import Change, Grant, MemberStatus, Primary
from coord.client.session import LeaseTracker
from coord.compat import SyncMemberAliases
from coord.core.replication import Replication
from coord.errors import Unavailable
from coord.ports import Clock, RandomSource

Result = TypeVar("Result")

CANCEL_TIMEOUT_S = 0.5
"""How long tasks may take to end once they are cancelled."""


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
    drillable: bool
    witness: str
    state_file: str | Path | None
    open_timeout_ms: int
    tls: Tls | None
    token: Token | None
    discover: bool
    clock: Clock | None
    rng: RandomSource | None
    tracker: LeaseTracker | None


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of `coord.Client`."""

    timeout_ms: int
    tls: Tls | None
    token: Token | None
    discover: bool
    clock: Clock | None
    rng: RandomSource | None


class Member(SyncMemberAliases):
    """`coord.Member` for programs without asyncio.

    >>> with coord.sync.Member("payments", "gateway-1") as member:
    ...     grant = member.until_primary()
    ...     member.is_primary(), member.term() == grant.term
    (True, True)

    The callbacks are plain functions. They run one at a time in a separate thread, so they may
    block. `on_demote` waits for a running `on_promote`, but `is_primary` turns false at once.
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
        self._member = aio.Member(
            group,
            member,
            on_promote=self._in_callback_thread(on_promote),
            on_demote=self._in_callback_thread(on_demote),
            on_at_risk=self._in_callback_thread(on_at_risk),
            **options,
        )
        self._thread: _LoopThread | None = None
        self._callbacks: ThreadPoolExecutor | None = None

    def is_primary(self, slot: int = 0) -> bool:
        """Whether this process owns the slot right now. Reads the clock on every call, never
        blocks, and fails closed. Always false in a forked child."""
        return self._member.is_primary(slot)

    def term(self, slot: int = 0) -> int | None:
        """The slot's term (its fencing token), or None if this member is not its primary."""
        return self._member.term(slot)

    def terms(self) -> dict[int, int]:
        """Slot -> term, for every slot that this member owns right now."""
        return self._member.terms()

    def primary(self, slot: int = 0) -> Primary | None:
        """The slot's owner as last reported to this member; may be stale."""
        return self._member.primary(slot)

    def until_primary(self, slot: int = 0, timeout_ms: int | None = None) -> Grant:
        """Waits until this member owns the slot. Raises TimeoutError after `timeout_ms`."""
        timeout_s = None if timeout_ms is None else timeout_ms / 1000
        return self._require_thread().run(
            asyncio.wait_for(self._member.until_primary(slot), timeout_s)
        )

    def step_down(self, slot: int = 0) -> None:
        """Gives up a slot in favour of another eligible member. Do not call it from a callback."""
        self._require_thread().run(self._member.step_down(slot))

    def register_child(self, pid: int) -> None:
        """See `coord.Member.register_child`."""
        self._require_thread().run(self._member.register_child(pid))

    def report(
        self,
        health: str = "healthy",
        detail: str = "",
        progress: int | None = None,
        *,
        replication: Replication | None = None,
    ) -> None:
        """See `coord.Member.report`."""

        async def call() -> None:
            self._member.report(health, detail, progress, replication=replication)

        self._require_thread().run(call())

    def __enter__(self) -> Self:
        self._callbacks = ThreadPoolExecutor(1, f"coord-{self._member.member}-callbacks")
        self._thread = _LoopThread(f"coord-{self._member.member}")
        try:
            self._thread.run(self._member.__aenter__())
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        thread = self._require_thread()
        if thread.inherited:
            return  # A forked child also leaves the block, but the session is its parent's.
        try:
            thread.run(self._member.__aexit__(kind, error, traceback))
        finally:
            self._close()

    def _close(self) -> None:
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.close()
        if self._callbacks is not None:
            self._callbacks.shutdown(wait=False)

    def _require_thread(self) -> "_LoopThread":
        if self._thread is None:
            raise Unavailable("the member has not joined its group: use it inside `with`")
        return self._thread

    def _in_callback_thread(
        self, callback: Callable[[Grant], object] | None
    ) -> Callable[[Grant], object] | None:
        if callback is None:
            return None

        async def run(grant: Grant) -> None:
            work = asyncio.get_running_loop().run_in_executor(self._callbacks, callback, grant)
            try:
                await asyncio.shield(work)
            except asyncio.CancelledError:
                # A thread cannot be cancelled: wait until the callback has finished.
                await asyncio.wait({work})
                raise

        return run


class Client:
    """`coord.Client` for programs without asyncio.

    >>> with coord.sync.Client() as client:
    ...     client.primary("payments").member
    'gateway-1'
    """

    def __init__(
        self, endpoints: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._client = aio.Client(endpoints, **options)
        self._thread = _LoopThread("coord-client")

    def primary(
        self, group: str, slot: int = 0, *, key: str = "", local: bool = False
    ) -> Primary | None:
        return self._thread.run(self._client.primary(group, slot, key=key, local=local))

    def members(self, group: str) -> list[MemberStatus]:
        return self._thread.run(self._client.members(group))

    def check_term(self, group: str, term: int, slot: int = 0) -> bool:
        return self._thread.run(self._client.check_term(group, term, slot))

    def watch(self, group: str | None = None) -> Iterator[Change]:
        """Yields the current state of every group (or of one), then each change."""
        changes = self._client.watch(group)

        async def next_change() -> Change:
            return await anext(changes)

        try:
            while True:
                yield self._thread.run(next_change())
        finally:
            self._thread.run(changes.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if not self._thread.inherited:
            self._thread.run(self._client.__aexit__(kind, error, traceback))
            self._thread.close()


class _LoopThread:
    """An event loop in a thread that does not keep the process alive."""

    def __init__(self, name: str) -> None:
        self._pid = os.getpid()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name=name, daemon=True)
        self._thread.start()

    @property
    def inherited(self) -> bool:
        """True in a forked child: it has the object, but not the thread."""
        return os.getpid() != self._pid

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Runs `work` in the loop and waits for it. Cancels it if the wait is interrupted."""
        if self.inherited:
            work.close()
            raise Unavailable("a member or client cannot be used after fork: create a new one here")
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def close(self) -> None:
        self.run(_cancel_other_tasks())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _cancel_other_tasks() -> None:
    """Cancels the tasks that closing the loop would destroy. A task that waits for a callback
    thread has to be cancelled twice."""
    for _ in range(2):
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        if others:
            await asyncio.wait(others, timeout=CANCEL_TIMEOUT_S)
