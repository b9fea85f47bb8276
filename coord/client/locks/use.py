"""One use of a lock: a member that joins, holds one slot while a block runs, and leaves.

To the member, the block is an `on_demote` that has not returned. So the slot is not released while
the block runs, and the rules for code that does not stop apply (`callbacks/overdue.py`). What still
runs in the block's `scope` counts as a part of the block.
"""

import asyncio
import atexit
import contextvars
import os
import shlex
from collections.abc import Awaitable, Callable
from concurrent import futures
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial

from coord.client.callbacks import node_waits
from coord.client.callbacks.calls import current_call
from coord.client.callbacks.processes import Process, kill_trees
from coord.client.callbacks.scope import POLL_MS, REMEDY, Scope, current_scopes
from coord.client.callbacks.watchdog import watchdog
from coord.client.lease.tracker import RAN_OUT, LeaseTracker
from coord.client.locks import deadlocks
from coord.client.locks.connections import KeptConnection, LockTarget, connections
from coord.client.locks.holders import enclosing_holders, new_member_id
from coord.client.locks.jobs import AwaitedJobs
from coord.client.locks.opening import note_acquired, open_for_lock
from coord.client.member.options import SessionOptions
from coord.client.member.session import MemberSession
from coord.client.records import Grant
from coord.client.runtime.loop_thread import shared_loop
from coord.client.runtime.timers import DeadlineTimer
from coord.errors import Conflict, CoordError, LockTimeout, NotFound, Unavailable
from coord.system import monotonic_s
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

GRANT_MS = 1_000
"""The least wait for a grant that the nodes have made, but that the member has not accepted yet."""
SUSPECT_MS = 5_000
"""A wait that may be a deadlock is logged after this time."""
LEAVE_MS = 1_000
"""How long leaving a block waits for what it has started. The wait goes on in the background."""
GRACE_MS = 100
"""How long a caller that is cancelled or out of time still waits. Healthy nodes need less."""

_unconfirmed: set["LockUse"] = set()
"""The uses whose caller has gone on before the nodes have had their usual time to confirm."""
_outlasting: dict["LockUse", Future[None]] = {}
"""The uses whose block has left something running, each with the end of its release."""
_waiters: set[deadlocks.Waiter] = set()
_running: set[asyncio.Task[None]] = set()


@dataclass(frozen=True, slots=True, kw_only=True)
class LockRequest:
    group: str
    target: LockTarget
    timeout_ms: int | None
    open_timeout_ms: int
    end_stuck_callbacks: bool
    create: bool
    min_hold_ms: int
    lease_ms: int
    """0: the nodes choose."""
    connection: KeptConnection | None = None
    """From `coord.testing`, in place of one to `target`."""
    nested: bool = False
    """The caller itself holds this lock, so it must not wait."""
    inside_holder: bool = False
    """The caller was started by a block that holds this lock, and that may be waiting for it."""


class LockUse:
    """The public methods are for any thread. The others run in the shared loop."""

    def __init__(self, request: LockRequest, on_stop: Callable[[bool], object]) -> None:
        """`on_stop(urgent)` is called in the shared loop when the block has to end, possibly
        several times. Raises ConfigError where gRPC cannot work."""
        self.request = request
        self.acquired: Future[Grant] = Future()
        """If it fails, the use has finished already."""
        self.finished: Future[None] = Future()
        """The member has left, or goes on leaving in the background."""
        for future in (self.acquired, self.finished):
            future.set_running_or_notify_cancel()  # So that no waiter can cancel it.
        self.ended = False
        """The block has ended, or will not begin."""
        self.why_stop = ""
        """Why the block was asked to end."""
        self.why_lost = ""
        """Why another holder may have begun before the block ended."""
        self.scope: Scope | None = None
        self._enclosing = current_scopes.get()
        self._confirmed: Future[None] = Future()
        """As `finished`, but never early for the caller's sake."""
        self._caller_timer: asyncio.TimerHandle | None = None
        self._deadline_timer: asyncio.TimerHandle | None = None
        self._waiter = deadlocks.Waiter(request.group)
        self._has_waited_long = False
        """The release timeout has passed since the block ended."""
        self._on_stop: Callable[[bool], object] | None = on_stop
        self._loop = shared_loop()
        self._pid = os.getpid()
        self._tracker: LeaseTracker
        """The member's. It is set with the grant."""
        self._task: asyncio.Task[None] | None = None
        self._member: MemberSession | None = None
        self._grant: Grant | None = None
        self._session: bytes | None = None
        self._has_term_ended = False
        self._was_denied = False
        """`is_held` last said no because the lease was ending, which may have cut a job short."""
        self._failure: Exception | None = None
        self._lease_timer: DeadlineTimer | None = None
        self._overdue_timer: asyncio.TimerHandle | None = None
        self._leaving = asyncio.Event()
        self._closing = asyncio.Event()
        """Follows `_leaving` when the member has begun to close. It ends the `on_demote`."""

    @property
    def inherited(self) -> bool:
        """True in a forked child."""
        return os.getpid() != self._pid

    def start(self) -> None:
        # With the caller's context, the member would count as part of another member's work.
        self._loop.call_soon_threadsafe(self._start, context=contextvars.Context())

    def end(self) -> None:
        """Releases the lock or stops waiting for it, which then continues whatever the caller does.
        May be called repeatedly, and before `start`."""
        if not self.inherited:
            self.ended = True
            self._loop.call_soon_threadsafe(self._end, context=contextvars.Context())

    def hurry(self) -> None:
        """Makes `finished` follow within GRACE_MS, for a cancelled caller. Call after `end`."""
        if not self.inherited:
            later = partial(self._loop.call_later, GRACE_MS / 1000, self._dismiss_caller)
            self._loop.call_soon_threadsafe(later, context=contextvars.Context())

    def is_held(self) -> bool:
        member, grant = self._member, self._grant
        if self.ended or member is None or grant is None:
            return False
        is_held = member.term(grant.slot) == grant.term
        self._was_denied = not is_held and bool(self.why_stop) and not self._has_term_ended
        return is_held

    def check(self, elapsed_ms: int) -> int | None:
        """See `watchdog.Watched`. A use that must end is watched only for its `processes`."""
        return None if self._task is None else LEAVE_MS

    def processes(self) -> list[Process]:
        return self.scope.processes() if self.scope and not self.scope.released else []

    def _start(self) -> None:
        _waiters.add(self._waiter)
        self._task = self._loop.create_task(self._run())
        _running.add(self._task)
        self._task.add_done_callback(self._finish)
        if timeout_ms := self.request.timeout_ms:
            limit_ms = max(timeout_ms, self.request.open_timeout_ms) + GRACE_MS
            self._deadline_timer = self._loop.call_later(limit_ms / 1000, self._time_out)
        self._watch_caller()

    def _end(self) -> None:
        if self._task is None:
            if not self.finished.done():
                self.finished.set_result(None)
        elif not self._leaving.is_set() and self not in _outlasting:
            self._check_loss()
            self._watch_caller()
            if self.scope is not None and self.scope.running():
                if self._awaits_commands_at_exit():
                    watchdog.watch(self)  # At exit, its thread could not start any more.
                _outlasting[self] = Future()
                self._await_started(self.scope, self._loop.time())
                return
            self._leaving.set()
            if self._grant is None:
                self._task.cancel()

    def _finish(self, task: asyncio.Task[None]) -> None:
        _running.discard(task)
        _waiters.discard(self._waiter)
        self._waiter.items.clear()  # Tasks that start each other would all stay in memory.
        self._enclosing = ()
        for timer in (self._caller_timer, self._deadline_timer):
            if timer is not None:
                timer.cancel()
        self._stop_awaiting_nodes()
        if self.scope is not None:
            self.scope.package = ""  # Nothing is recorded any more.
            self.scope.released, self.scope.demotion = True, None
        if released := _outlasting.pop(self, None):
            released.set_result(None)
        self._member = self._task = self._on_stop = None
        error = None if task.cancelled() else task.exception()
        if error is not None and self._grant is not None:
            log.error("the lock '%s' was not released", self.request.group, exc_info=error)
        self._answer(error)

    def _answer(self, error: BaseException | None) -> None:
        self._failure = None
        if not self.finished.done():
            self.finished.set_result(None)
            if error is not None and self._grant is None and not self.ended:
                self.acquired.set_exception(error)

    def _release_in_background(self) -> None:
        """Otherwise a brief outage would block the lock for a whole lease after it."""
        assert self._task is not None
        log.warning(
            "no node has confirmed the end of a use of the lock '%s' yet; trying on in the "
            "background. If this process ends first, the lock may be held until its lease ends",
            self.request.group,
        )
        connections.cancel_at_fork(self._task)
        self._stop_awaiting_nodes()
        self._answer(self._failure)

    def _stop_awaiting_nodes(self) -> None:
        _unconfirmed.discard(self)
        if not self._confirmed.done():
            self._confirmed.set_result(None)

    # The limits of the caller's waits.

    def _watch_caller(self) -> None:
        if self._enclosing and self._caller_timer is None:
            self._caller_timer = self._loop.call_later(node_waits.POLL_S, self._check_caller)

    def _check_caller(self) -> None:
        self._caller_timer = None
        if self.ended and any(scope.is_overdue() for scope in self._enclosing):
            self._dismiss_caller()
        elif self._grant is None and node_waits.must_fail(self._enclosing):
            self._give_up(node_waits.interrupted(f"the lock '{self.request.group}'"))
        elif not self.finished.done() and (self.ended or self._grant is None):
            self._watch_caller()

    def _time_out(self) -> None:
        if self._grant is None and (member := self._member) is not None:
            owners = member.require_runner().slots.owners if member.lease_left_ms() else None
            holders = [owner.member for owner in (owners or {}).values()]
            if owners is None or member.member in holders:
                self._give_up(self._silence_error())
            else:
                self._give_up(self._timeout_error(holders[0] if holders else ""))

    def _give_up(self, error: CoordError) -> None:
        self._dismiss_caller(self._failure or error)
        self._end()

    def _dismiss_caller(self, error: Exception | None = None) -> None:
        """Answers the caller, while the member goes on leaving."""
        if self._task is not None and not self.finished.done():
            if self not in _outlasting:
                _unconfirmed.add(self)
                connections.cancel_at_fork(self._task)
            self._answer(error)

    # The member.

    async def _run(self) -> None:
        request, own = self.request, self.request.connection
        with nullcontext(own) if own else connections.borrow(request.target) as connection:
            member = self._member = self._new_member(connection)
            try:
                self._grant = await self._acquire(member, connection)
                self._hold(member)
                _waiters.discard(self._waiter)
                self.acquired.set_result(self._grant)
                await self._leaving.wait()
            except asyncio.CancelledError:
                if self._grant is None and self.acquired.done():  # As `borrow` does for errors.
                    connection.reusable &= isinstance(self.acquired.exception(), LockTimeout)
                raise
            except Exception as error:
                self._failure = error
                raise
            finally:
                self._leaving.set()
                for timer in (self._lease_timer, self._overdue_timer):
                    if timer is not None:
                        timer.cancel()
                if (runner := member.runner) is not None:
                    runner.callbacks.on_demote = runner.on_term_ended = None
                closing = member.begin_closing()  # Unlike `close`, it can be cancelled.
                self._closing.set()
                await closing

    def _new_member(self, connection: KeptConnection) -> MemberSession:
        """It has no witness, which would remember every use for as long as the process lives."""
        request = self.request
        opening = open_for_lock(
            request.group,
            new_member_id(),
            wait=request.timeout_ms != 0 and not request.nested,
            create=request.create,
            min_hold_ms=request.min_hold_ms,
            lease_ms=request.lease_ms,
        )
        options = SessionOptions(
            open_timeout_ms=request.open_timeout_ms, end_stuck_callbacks=request.end_stuck_callbacks
        )
        return MemberSession(opening, connection, options)

    # Acquiring.

    async def _acquire(self, member: MemberSession, connection: KeptConnection) -> Grant:
        request, began_s = self.request, self._loop.time()

        def left_ms(timeout_ms: int) -> int:
            return max(0, timeout_ms - int((self._loop.time() - began_s) * 1000))

        await self._join(member)
        runner, holders = member.require_runner(), []
        runner.on_slow_close = self._release_in_background
        until, enclosing = runner.changes.until, enclosing_holders()

        def granted() -> bool:
            if runner.group_is_missing:
                raise self._missing_error()
            outer = enclosing and [
                o.member for o in runner.slots.owners.values() if o.member in enclosing
            ]
            if outer and len(outer) == runner.slots.listed:
                raise self._timeout_error(outer[0])
            return bool(member.terms())

        def answered() -> bool:
            return runner.tracker.notices.paused is not None and member.lease_left_ms() > 0

        timeout_ms = 0 if request.nested else request.timeout_ms
        if timeout_ms is None and request.inside_holder and not await until(granted, SUSPECT_MS):
            log.warning(
                "waiting for the lock '%s' in code that its holder has started; if the holder "
                "waits for this code, that is a deadlock",
                request.group,
            )
        if not await until(granted, None if timeout_ms is None else left_ms(timeout_ms)):
            # However short the timeout, the nodes get the time to grant a free lock.
            await until(answered, left_ms(request.open_timeout_ms))
        if not granted() and member.lease_left_ms():
            holders = [owner.member for owner in runner.slots.owners.values()]
            if timeout_ms or not holders:  # The roles of a member that has waited may be old.
                with suppress(CoordError):
                    holders = list((await connection.holders(request.group)).values())
            if member.member in holders:
                await until(granted, max(GRANT_MS, left_ms(request.open_timeout_ms)))
        while not (terms := member.terms()) and timeout_ms is None:
            await until(granted)
        for slot, term in terms.items():
            return Grant(request.group, slot, term)
        if member.member in holders or not member.lease_left_ms():
            raise self._silence_error()
        raise self._timeout_error(holders[0] if holders else "")

    async def _join(self, member: MemberSession) -> None:
        try:
            await member.start()
        except NotFound:
            raise self._missing_error() from None
        except Conflict as refusal:
            if "holder" not in refusal.facts:
                raise
            raise self._timeout_error(refusal.facts["holder"], refusal.message) from None

    def _silence_error(self) -> Unavailable:
        cause = (self._member and self._member.connection().cause) or "no answer"
        return Unavailable(
            f"the lock '{self.request.group}' was not acquired, because the nodes do not answer "
            f"(tried {', '.join(self.request.target.endpoints)}; last: {cause}); are more than "
            f"half of the nodes running? `coordctl status` also tells if they wait for disks"
        )

    def _missing_error(self) -> NotFound:
        group = self.request.group
        if self.request.create:
            text = f"the group of the lock '{group}' is being deleted: try again"
        else:
            text = (
                f"there is no group '{group}' for the lock: pass create=True, or create it once "
                f"with `coordctl group create {shlex.quote(group)}`"
            )
        return NotFound(text, group=group)

    def _timeout_error(self, holder: str, refusal: str = "") -> LockTimeout:
        request = self.request
        text = f"the lock '{request.group}' "
        if request.nested:
            text += "is held by this thread or task itself, and cannot be taken twice"
        elif holder in enclosing_holders():
            text += (
                "is held by the `coordctl lock` that runs this program, and cannot be taken twice"
            )
        elif holder:
            text += f"is held by {holder}"
            text += f" after a wait of {request.timeout_ms} ms" if request.timeout_ms else ""
        else:
            text += "has no holder, but was not granted, as during a minimum hold or a pause: "
            text = refusal or f"{text}see `coordctl explain {shlex.quote(request.group)}`"
        return LockTimeout(text, group=request.group, holder=holder)

    # Holding.

    def _hold(self, member: MemberSession) -> None:
        runner = member.require_runner()
        self._tracker, self._session = runner.tracker, runner.tracker.session
        note_acquired(member.request)
        runner.callbacks.on_demote, runner.on_term_ended = self._on_demote, self._on_term_ended
        runner.suspension.follow()

    def _check_loss(self, why: str = "") -> None:
        member, grant = self._member, self._grant
        if member is None or grant is None or self.why_lost:
            return
        if not member.lease_left_ms():
            self.why_lost = RAN_OUT
        elif self.ended and self._was_denied:
            self.why_lost = self.why_stop
        elif self._tracker.session != self._session or not self._tracker.owns(
            grant.slot, grant.term
        ):
            self.why_lost = why or "the session has ended"

    def _on_term_ended(self, grant: Grant) -> None:
        self._has_term_ended = True
        if self._leaving.is_set():
            return
        if grant.why.startswith(RAN_OUT):  # A late acknowledgement may have renewed the lease.
            self.why_lost = self.why_lost or grant.why
        self._check_loss(grant.why)
        self._ask_to_stop(grant.why, urgent=bool(self.why_lost))
        if not self.why_lost:
            self._overdue_timer = self._loop.call_later(
                self._tracker.release_timeout_ms / 1000,
                lambda: self._ask_to_stop(grant.why, urgent=True),
            )
            self._watch_lease(grant.why)

    def _watch_lease(self, why: str) -> None:
        """In a switchover, the block has the release timeout, but only until the stop margin."""
        assert self._member is not None
        runner = self._member.require_runner()
        at_ms = runner.stop_at_ms(runner.suspension.margin_ms())
        if runner.clock.member_ms() >= at_ms:
            self._ask_to_stop(why, urgent=True)
        else:
            self._lease_timer = DeadlineTimer(runner.clock, at_ms, partial(self._watch_lease, why))

    def _on_demote(self, grant: Grant) -> Awaitable[None]:
        if (call := current_call()) is not None:
            call.name = f"the block that holds the lock '{grant.group}'"
            if self.scope is not None:
                self.scope.demotion = call
            if self.ended:
                call.name = f"the work that was started by {call.name}"
        if not self.why_stop and not self._leaving.is_set():  # It is a suspension.
            self._ask_to_stop(grant.why, urgent=True)
        return self._until_closing()

    async def _until_closing(self) -> None:
        while not self._closing.is_set():
            with suppress(asyncio.CancelledError):  # That would not have stopped the block.
                await self._closing.wait()

    def _ask_to_stop(self, why: str, *, urgent: bool) -> None:
        if self._on_stop is None or (self.ended and self not in _outlasting):
            return
        first, self.why_stop = not self.why_stop, self.why_stop or why
        if first and self.scope is not None:
            self.scope.prepare_stop()
            watchdog.watch(self)
        self._on_stop(urgent)
        if first:
            log.warning("the block that holds the lock '%s' must end: %s", self.request.group, why)

    # After the block.

    def _await_started(self, scope: Scope, since_s: float, logged: bool = False) -> None:
        """Keeps the lock while anything runs in the scope."""
        group, waited_ms = self.request.group, (self._loop.time() - since_s) * 1000
        waiting = deadlocks.waiting(scope, _waiters, group)
        running = [item for item in scope.running() if item.started not in waiting]
        self._has_waited_long = waited_ms >= self._tracker.release_timeout_ms
        names = ", ".join(map(str, running[:5]))
        is_overdue = self._member and self._tracker.is_overdue(self._member.clock.member_ms())
        gives_up = is_overdue and not self.request.end_stuck_callbacks
        if not running or self._is_deadlocked() or gives_up or self._leaving.is_set():
            if running:
                log.error("the lock '%s' is released before %s has ended. %s", group, names, REMEDY)
            self._leaving.set()
            return
        if self.why_stop and scope.loop is not None and not scope.stopping:
            for item in scope.running():
                item.shielded |= item.started in waiting
            with suppress(RuntimeError):  # The loop is closed.
                scope.loop.call_soon_threadsafe(scope.stop)
        is_ending = all(item.task and item.task.cancelling() for item in running)
        if not logged and (waited_ms >= LEAVE_MS or not is_ending):
            log.warning("the release of the lock '%s' waits for %s. %s", group, names, REMEDY)
            logged = True
        if waited_ms >= (GRACE_MS if self.why_stop and self.processes() else LEAVE_MS):
            self._answer(None)  # The caller may be what kills those processes.
        poll_ms = POLL_MS if waited_ms < LEAVE_MS or self.why_stop else 10 * POLL_MS
        self._loop.call_later(poll_ms / 1000, self._await_started, scope, since_s, logged)

    def _is_deadlocked(self) -> bool:
        """Leaves out the locks that will be released by themselves, and then those that only
        wait for these, until the rest wait for each other."""
        uses = {self, *_outlasting}
        while self._only_waits_for(groups := {use.request.group for use in uses}):
            if uses == (blocked := {use for use in uses if use._only_waits_for(groups)}):
                return True
            uses = blocked
        return False

    def _only_waits_for(self, groups: set[str]) -> bool:
        """Whether something of the block is left, and none of it can go on without these locks."""
        if self.scope is None or not (running := self.scope.running()):
            return False
        blocked = deadlocks.waiting(self.scope, _waiters, self.request.group)
        blocked |= deadlocks.queued(running, _waiters, groups)
        if self._has_waited_long:
            blocked = deadlocks.with_ancestors(self.scope, blocked)
        return all(item.started in blocked for item in running)

    def _awaits_commands_at_exit(self) -> bool:
        """Whether the exit waits for commands, as for threads."""
        scope = self.scope
        return isinstance(scope, AwaitedJobs) and not scope.has_pipes and bool(self.processes())

    def _end_children(self, released: Future[None], since_s: float) -> None:
        """At exit, in the main thread. Like a member's, they get the release timeout."""
        if self.scope is None or not self.processes():
            return
        self.scope.prepare_stop()
        while self._awaits_commands_at_exit():
            futures.wait([released], LEAVE_MS / 1000)
        futures.wait([released], since_s + self._tracker.release_timeout_ms / 1000 - monotonic_s())
        if self.request.end_stuck_callbacks and (killed := kill_trees(self.processes())):
            log.error(
                "the program exits, so the processes %s of the lock '%s' are killed. %s",
                *(sorted(one.pid for one in killed), self.request.group, REMEDY),
            )
            futures.wait([released], LEAVE_MS / 1000)


@atexit.register
def _release_at_exit() -> None:
    """Python has joined the threads by now. Without this, the holder would count as crashed."""
    uses = {use: released for use, released in _outlasting.copy().items() if not use.inherited}
    since_s = monotonic_s()
    for use, released in uses.items():
        use._end_children(released, since_s)
        use._loop.call_soon_threadsafe(use._leaving.set)
    leaving = [use._confirmed for use in _unconfirmed.copy() if not use.inherited]
    futures.wait([*uses.values(), *leaving], LEAVE_MS / 1000)
