"""What `with` and `async with` have in common: a lock's options, its grant, and nested blocks."""

import asyncio
import inspect
import os
import sys
import threading
import weakref
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import replace
from math import ceil, inf
from typing import Any, Generic, NamedTuple, TypedDict, TypeVar

from coord.client.callbacks import libraries, origins, tracking
from coord.client.callbacks.scope import Scope, current_scopes
from coord.client.locks.connections import LockTarget
from coord.client.locks.jobs import AwaitedJobs
from coord.client.locks.use import LockRequest, LockUse
from coord.client.records import Grant
from coord.client.runtime.fork import require_usable_grpc
from coord.client.transport.binding import CLUSTER_VARIABLE
from coord.client.transport.channel import Tls, Token, endpoints_or_default
from coord.core.lock_names import group_for
from coord.core.locks import MIN_HOLD_MAX_MS
from coord.core.spec import LEASE_MIN_MS, UINT32_MAX
from coord.errors import InvalidArgument, LockLost
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

OPEN_TIMEOUT_MS = 30_000
OPEN_TIMEOUT_MIN_MS = 5_000
"""With a shorter `timeout_ms`, the nodes still get this long: enough to pass over a hung one."""

Event = TypeVar("Event", asyncio.Event, threading.Event)


class LockOptions(TypedDict, total=False):
    """The further keyword arguments of a lock. All but the first three are those of `Member`."""

    create: bool
    min_hold_ms: int
    lease_ms: int | None
    endpoints: str | Sequence[str] | None
    tls: Tls | None
    token: Token | None
    discover: bool
    cluster: str
    host_clock: str
    open_timeout_ms: int
    end_stuck_callbacks: bool
    track_work: bool


class LockGrant(Grant, Generic[Event]):
    """The `Grant` of a lock, which also tells the block when to end.

    Its attribute `stop` is an `asyncio.Event`, or in `coord.sync` a `threading.Event`. That is set
    when a quarter of the lease is left, when the lease is lost, and when an operator asks for the
    slot. A copy or a pickle of this grant is a plain `Grant`.
    """

    stop: Event
    _use: LockUse
    _name: str

    def is_held(self) -> bool:
        """Whether the block may still work. Each call compares the clock with the lease's deadline,
        without asking a node. It turns false in the last eighth of the lease, and true again after
        a renewal. False after the block, and in a forked child. Thread-safe."""
        return self._use.is_held()

    def __eq__(self, other: object) -> bool:
        return Grant(self.group, self.slot, self.term) == other

    def __hash__(self) -> int:
        return hash(Grant(self.group, self.slot, self.term))

    def __reduce__(self) -> tuple[type[Grant], tuple[str, int, int]]:
        return Grant, (self.group, self.slot, self.term)


def check_arguments(group: str, timeout_ms: int | None, options: LockOptions) -> None:
    if unknown := options.keys() - LockOptions.__optional_keys__:
        raise TypeError(f"lock() got an unexpected keyword argument '{min(unknown)}'")
    if not isinstance(group, str) or not group:
        raise InvalidArgument(f"a lock needs the name of a group, not {group!r}")
    if timeout_ms is not None and not (_is_number(timeout_ms) and 0 <= timeout_ms < inf):
        raise InvalidArgument(
            f"timeout_ms must be 0 or more, or None to wait without a limit, not {timeout_ms!r}"
        )
    min_hold_ms = options.get("min_hold_ms", 0)
    if not (_is_number(min_hold_ms) and 0 <= min_hold_ms <= MIN_HOLD_MAX_MS):
        raise InvalidArgument(
            f"min_hold_ms must be from 0 to {MIN_HOLD_MAX_MS} (7 days), not {min_hold_ms!r}"
        )
    if (lease_ms := options.get("lease_ms")) is None:
        return
    if not (_is_number(lease_ms) and LEASE_MIN_MS <= lease_ms <= UINT32_MAX):
        raise InvalidArgument(
            f"lease_ms must be from {LEASE_MIN_MS} to the cluster's lease_max, not {lease_ms!r}"
        )
    if not options.get("create"):
        raise InvalidArgument(
            "lease_ms needs create=True; for a permanent group, use `coordctl group set --lease`"
        )


def lock_request(group: str, timeout_ms: int | None, options: LockOptions) -> LockRequest:
    """Reads the environment, which may not be set yet when a module creates its locks."""
    tls = options.get("tls")
    target = LockTarget(
        endpoints=tuple(endpoints_or_default(options.get("endpoints"), has_tls=tls is not None)),
        tls=tls,
        token=options.get("token"),
        discover=options.get("discover", True),
        cluster=options.get("cluster") or os.environ.get(CLUSTER_VARIABLE, ""),
        host_clock=options.get("host_clock", ""),
    )
    open_timeout_ms = max(timeout_ms, OPEN_TIMEOUT_MIN_MS) if timeout_ms else OPEN_TIMEOUT_MS
    return LockRequest(
        group=group_for(group),
        target=target,
        timeout_ms=timeout_ms,
        open_timeout_ms=options.get("open_timeout_ms", open_timeout_ms),
        end_stuck_callbacks=options.get("end_stuck_callbacks", True),
        create=bool(options.get("create")),
        min_hold_ms=ceil(options.get("min_hold_ms", 0)),
        lease_ms=ceil(options.get("lease_ms") or 0),
    )


request_in_tests: Callable[[str, int | None, LockOptions], LockRequest] | None = None
"""Replaces `lock_request` within `coord.testing.Locks`."""


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def calling_module() -> str:
    """That of the caller's caller."""
    return origins.module_of(sys._getframe(2))


def check_decorated(function: Callable[..., object], *, is_async: bool) -> None:
    """Raises InvalidArgument if the function's body would run outside the lock."""
    layers = function, inspect.unwrap(function)  # `contextmanager` hides a generator.
    if any(inspect.isgeneratorfunction(one) or inspect.isasyncgenfunction(one) for one in layers):
        problem = "it contains `yield`; take the lock inside it"
    elif inspect.isclass(function) or not callable(function):
        problem = "it is not a function"
    elif is_async != inspect.iscoroutinefunction(function):
        problem = "use coord.lock for `async def`, and coord.sync.lock for `def`"
    else:
        return
    name = getattr(function, "__qualname__", function)
    raise InvalidArgument(f"this lock cannot decorate {name}: {problem}")


class _Caller(NamedTuple):
    thread: int
    task: int | None

    @staticmethod
    def current() -> "_Caller":
        task = asyncio._get_running_loop() and asyncio.current_task()
        return _Caller(threading.get_ident(), id(task) if task else None)


_enclosing: ContextVar[tuple[tuple[LockUse, _Caller], ...]] = ContextVar("locks", default=())
"""The uses that this code or the code that started it has entered. Some may have ended. A thread's
identity is not enough: a pool may enter a block for one request, and then serve the next."""
_grants: weakref.WeakValueDictionary[LockUse, LockGrant[Any]] = weakref.WeakValueDictionary()


def current_grant(group: str | None = None) -> LockGrant[Any]:
    """The grant of the innermost lock around this code, or of the lock with this name. A function
    that is decorated with `coord.lock` or `coord.sync.lock` gets its term and `stop` from it.

    It follows context variables, so it also works in the block's tasks and in `asyncio.to_thread`.
    Raises InvalidArgument outside such a block, and after its end.
    """
    for use, _ in reversed(_enclosing.get()):
        grant = _grants.get(use)
        if grant is not None and not use.ended and group in (None, grant._name):
            return grant
    which = "a lock" if group is None else f"the lock {group!r}"
    raise InvalidArgument(
        f"this code does not run under {which}: call current_grant() in the decorated function "
        f"or the block, and pass the grant to other threads"
    )


class Lock(Generic[Event]):
    """May be entered repeatedly, and by several threads or tasks at once."""

    def __init__(
        self, group: str, timeout_ms: int | None, options: LockOptions, module: str
    ) -> None:
        """`module` takes the lock, so its package is not a library."""
        check_arguments(group, timeout_ms, options)
        self._module, self._track = module, options.get("track_work")
        self._arguments = group, timeout_ms, options
        self._entered: dict[LockUse, tuple[_Caller, LockGrant[Event]]] = {}

    def _next_request(self) -> LockRequest:
        require_usable_grpc()
        request, caller = (request_in_tests or lock_request)(*self._arguments), _Caller.current()
        holders = [
            holder
            for use, holder in _enclosing.get()
            if not use.ended
            and use.request.group == request.group
            and not set(use.request.target.endpoints).isdisjoint(request.target.endpoints)
        ]
        if not holders:
            return request
        nested = caller in holders or _Caller(caller.thread, None) in holders
        return replace(request, nested=nested, inside_holder=True)

    def _enter(self, use: LockUse, granted: Grant, stop: Event) -> LockGrant[Event]:
        if not use.is_held():  # The caller's thread or event loop was held up since the grant.
            why = use.why_lost or use.why_stop or "the lease ran out"
            raise LockLost(
                f"the lock '{granted.group}' was lost before its block began: {why}",
                group=granted.group,
            )
        grant: LockGrant[Event] = LockGrant(granted.group, granted.slot, granted.term)
        vars(grant).update(stop=stop, _use=use, _name=self._arguments[0])
        _grants[use] = grant
        # A KeyboardInterrupt can strike between the block and the first line of `__exit__`.
        weakref.finalize(grant, _release_forgotten, use).atexit = False
        caller = _Caller.current()
        _enclosing.set((*(one for one in _enclosing.get() if not one[0].ended), (use, caller)))
        self._entered[use] = caller, grant
        use.scope = self._new_scope(is_async=isinstance(stop, asyncio.Event))
        current_scopes.set((*(one for one in current_scopes.get() if not one.released), use.scope))
        return grant

    def _new_scope(self, *, is_async: bool) -> Scope:
        if self._track:
            loop = asyncio.get_running_loop() if is_async else None
            tracking.install(loop)
            return Scope(loop, libraries.top_level_package(self._module), is_work=True)
        if self._track is None and is_async:
            tracking.install_for_jobs()
            return AwaitedJobs(libraries.top_level_package(self._module))
        return Scope(None, "", is_work=False)

    def _leave(self, error: BaseException | None = None) -> LockUse:
        """Begins the release of the caller's innermost use."""
        caller, entered = _Caller.current(), self._entered.copy()
        own = [use for use, _ in _enclosing.get() if use in entered and entered[use][0] == caller]
        # Frameworks may leave a block in another thread or task than the one that entered it.
        uses = own[-1:] or list(entered)
        if len(uses) != 1:
            raise InvalidArgument(
                f"cannot tell which use of the lock '{self._arguments[0]}' has ended: leave it "
                f"where it was entered, or call lock() for each use"
            )
        current_scopes.set(tuple(one for one in current_scopes.get() if one is not uses[0].scope))
        if isinstance(scope := uses[0].scope, AwaitedJobs):
            scope.block_ended(error)
        uses[0].end()
        del self._entered[uses[0]]
        return uses[0]

    def _abandon(self, use: LockUse) -> None:
        use.end()
        self._entered.pop(use, None)


def _release_forgotten(use: LockUse) -> None:
    if not use.ended and not use.inherited:
        use.end()
        log.warning("the lock '%s' is released: nothing refers to it any more", use.request.group)


def report_loss(use: LockUse, error: BaseException | None) -> None:
    """An error of the block is not replaced."""
    if not use.why_lost:
        return
    group = use.request.group
    text = (
        f"the lock '{group}' was lost before its block ended, so another holder may have worked "
        f"at the same time: {use.why_lost}"
    )
    if error is None:
        raise LockLost(text, group=group)
    error.add_note(text)
    log.warning("%s", text)
