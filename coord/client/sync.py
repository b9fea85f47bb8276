"""The blocking skin: the asyncio one, running in a thread of its own.

Only what must not wait for that thread does not: `is_primary` reads the lease keeper's last word
and the clock itself. Should the thread be stuck, the deadline passes and the answer is no.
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
from coord.client.channel import Tls
from coord.client.records import Change, Grant, MemberStatus, Primary
from coord.client.session import LeaseTracker
from coord.core.replication import Replication
from coord.errors import Unavailable
from coord.ports import Clock, RandomSource

Result = TypeVar("Result")

REST_S = 0.5
"""How long tasks may take to end once they are cancelled."""


class MemberOptions(TypedDict, total=False):
    """As `coord.Member` takes them."""

    endpoints: Sequence[str] | None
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
    token: str | None
    clock: Clock | None
    rng: RandomSource | None
    tracker: LeaseTracker | None


class ClientOptions(TypedDict, total=False):
    """As `coord.Client` takes them."""

    timeout_ms: int
    tls: Tls | None
    token: str | None
    clock: Clock | None
    rng: RandomSource | None


class Member:
    """`coord.Member` for programs without asyncio.

    >>> with coord.sync.Member("payments", "gateway-1") as member:
    ...     tenure = member.until_primary()
    ...     member.is_primary(), member.term() == tenure.term
    (True, True)

    The callbacks are plain functions. They run one at a time in a thread of their own, so they may
    block; a demotion waits for an `on_promote` that still runs, while `is_primary` is false
    already.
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
            on_promote=self._aside(on_promote),
            on_demote=self._aside(on_demote),
            on_at_risk=self._aside(on_at_risk),
            **options,
        )
        self._thread: _LoopThread | None = None
        self._callbacks: ThreadPoolExecutor | None = None

    def is_primary(self, slot: int = 0) -> bool:
        """Whether this process owns the slot at this instant. Reads the clock at every call, waits
        for nobody, fails closed. Never true in a forked child."""
        return self._member.is_primary(slot)

    def term(self, slot: int = 0) -> int | None:
        """The fencing token under which the slot is owned; None without authority."""
        return self._member.term(slot)

    def terms(self) -> dict[int, int]:
        """Every slot that is owned at this instant, with its term."""
        return self._member.terms()

    def primary(self, slot: int = 0) -> Primary | None:
        """Who owns the slot, as this member was last told: a hint, possibly old."""
        return self._member.primary(slot)

    def until_primary(self, slot: int = 0, timeout_ms: int | None = None) -> Grant:
        """Returns as soon as the slot is owned. Raises TimeoutError."""
        timeout_s = None if timeout_ms is None else timeout_ms / 1000
        return self._running().run(asyncio.wait_for(self._member.until_primary(slot), timeout_s))

    def step_down(self, slot: int = 0) -> None:
        """Gives a slot up in favour of another fit member. Not to be called from a callback."""
        self._running().run(self._member.step_down(slot))

    def register_child(self, pid: int) -> None:
        """See `coord.Member.register_child`."""
        self._running().run(self._member.register_child(pid))

    def report(
        self,
        health: str = "healthy",
        detail: str = "",
        progress: int | None = None,
        *,
        replication: Replication | None = None,
    ) -> None:
        """See `coord.Member.report`."""

        async def tell() -> None:
            self._member.report(health, detail, progress, replication=replication)

        self._running().run(tell())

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
        thread = self._running()
        if thread.inherited:
            return  # A forked child leaves the block, too; the member is its parent's.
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

    def _running(self) -> "_LoopThread":
        if self._thread is None:
            raise Unavailable("the member is not in its group: use it inside `with`")
        return self._thread

    def _aside(
        self, callback: Callable[[Grant], object] | None
    ) -> Callable[[Grant], object] | None:
        if callback is None:
            return None

        async def run(tenure: Grant) -> None:
            work = asyncio.get_running_loop().run_in_executor(self._callbacks, callback, tenure)
            try:
                await asyncio.shield(work)
            except asyncio.CancelledError:
                # A thread cannot be cut short: authority has ended, the work has not.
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
        self, endpoints: Sequence[str] | None = None, **options: Unpack[ClientOptions]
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
        """Every group (or one) as it is, then each change."""
        changes = self._client.watch(group)

        async def following() -> Change:
            return await anext(changes)

        try:
            while True:
                yield self._thread.run(following())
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
        self._process = os.getpid()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name=name, daemon=True)
        self._thread.start()

    @property
    def inherited(self) -> bool:
        """True in a forked child: it has the object, but not the thread."""
        return os.getpid() != self._process

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Waits for `work`; calls it off if the waiting is interrupted."""
        if self.inherited:
            work.close()
            raise Unavailable("this is a forked child: make a member or client of its own here")
        running = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return running.result()
        except BaseException:
            running.cancel()
            raise

    def close(self) -> None:
        self.run(_cancel_the_rest())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _cancel_the_rest() -> None:
    """What still runs would be destroyed with the loop. Twice, for those that wait for a thread."""
    for _ in range(2):
        rest = asyncio.all_tasks() - {asyncio.current_task()}
        for task in rest:
            task.cancel()
        if rest:
            await asyncio.wait(rest, timeout=REST_S)
