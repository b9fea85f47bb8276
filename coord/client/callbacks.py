"""Runs a member's callbacks and work in order for each slot, and ends those that do not stop."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias

from coord.client.calls import Call, current_call
from coord.client.records import Grant
from coord.client.watchdog import end_process, watchdog
from coord.logqueue import sdk_logger

log = sdk_logger(__name__)

Callback: TypeAlias = Callable[[Grant], Awaitable[object] | object]

SLOW_MS = 10_000
"""A callback that nothing has asked to stop is logged after this time, and keeps running."""
CANCEL_TIMEOUT_MS = 5_000
"""How long overdue code may take to end after its last cancellation. Then the process ends."""


@dataclass(slots=True, eq=False)
class _Activity:
    """The application code that runs under one grant."""

    grant: Grant
    running: dict[Call, None] = field(default_factory=dict)
    """The slot is not released before these calls have ended."""
    ready: bool = False
    """on_promote has returned."""
    demoted: bool = False
    on_demote_called: bool = False
    timer: asyncio.TimerHandle | None = None


class Callbacks:
    """For each grant: on_promote, the work, cancellation of both, and last on_demote.

    Each step is started by the end of the previous one, not by a task, because applications may
    cancel all tasks.
    """

    def __init__(
        self,
        on_promote: Callback | None,
        on_demote: Callback | None,
        on_at_risk: Callback | None,
        *,
        lease_ms: Callable[[], int],
        end_stuck: bool,
        on_ready: Callable[[], None],
        on_failed: Callable[[Grant, str], None],
        on_stopped: Callable[[Grant], None],
    ) -> None:
        """`on_ready` is called when on_promote returns, `on_failed` when it or the work raises, and
        `on_stopped` when on_demote returns or raises. Without `end_stuck`, code that does not stop
        is only logged.

        A call may be cancelled several times. One that stands for a thread must keep waiting for
        the thread, or the slot would be released while it works.
        """
        self._on_promote = on_promote
        self._on_demote = on_demote
        self._on_at_risk = on_at_risk
        self._lease_ms = lease_ms
        self._end_stuck = end_stuck
        self._on_ready = on_ready
        self._on_failed = on_failed
        self._on_stopped = on_stopped
        self._activities: dict[int, _Activity] = {}
        self._calls: dict[Call, asyncio.TimerHandle | None] = {}
        """All unfinished calls, some with the timer that logs them as slow."""
        self._work: dict[Call, None] = {}
        self._at_risk: dict[int, Call] = {}
        self._notifying: dict[str, Callable[[], None] | None] = {}
        """The notifications that are running, each with the next one of its name."""
        self._demotions_ended = 0
        self._closed = False

    @property
    def caller(self) -> Call | None:
        """The unfinished call of this member from which the current code was reached, if any."""
        call = current_call.get()
        return call if call in self._calls else None

    def is_starting(self, slot: int) -> bool:
        """Whether the current code belongs to the slot's on_promote or work."""
        activity = self._activities.get(slot)
        return activity is not None and not activity.demoted and self.caller in activity.running

    def ready_grant(self, slot: int) -> Grant | None:
        """The slot's grant, from the return of on_promote until the demotion."""
        activity = self._activities.get(slot)
        return activity.grant if activity and activity.ready and not activity.demoted else None

    def promote(self, grant: Grant) -> None:
        activity = self._activities[grant.slot] = _Activity(grant)
        if self._on_promote is None:
            activity.ready = True
        else:
            self._warn_if_slow(self._start(activity, "on_promote", self._on_promote))

    def start_work(self, grant: Grant, work: Callback) -> Call:
        """`grant` must be the slot's `ready_grant`."""
        call = self._start(self._activities[grant.slot], "the work", work)
        if not call.done:
            self._work[call] = None
        return call

    def at_risk(self, grant: Grant) -> None:
        """Cancels the slot's previous on_at_risk, so that calls that hang do not accumulate."""
        if self._on_at_risk is None:
            return
        previous = self._at_risk.get(grant.slot)
        if previous is not None and not previous.done:
            if previous.cancel_requested:
                return
            log.warning("%s is still running and is cancelled", previous.name)
            previous.cancel()
        call = self._at_risk[grant.slot] = self._new_call(f"on_at_risk for {grant}", _ignore)
        call.start(self._on_at_risk, grant)
        self._warn_if_slow(call)

    def notify(self, name: str, callback: Callable[..., object], *args: object) -> None:
        """Runs a callback that belongs to no slot. While one of the same name is running, only the
        latest request is kept."""
        if name in self._notifying:
            self._notifying[name] = partial(self.notify, name, callback, *args)
            return

        def done(call: Call) -> None:
            if (following := self._notifying.pop(name)) is not None:
                following()

        self._notifying[name] = None
        call = self._new_call(name, done)
        call.start(callback, *args)
        self._warn_if_slow(call)

    def demote(self, grant: Grant, timeout_ms: int) -> None:
        """Cancels on_promote and the work, and calls on_demote once they have ended. Skips
        on_demote if the slot was never promoted. Heartbeats cease after `timeout_ms`."""
        activity = self._activities.get(grant.slot)
        if activity is None:
            self._on_stopped(grant)
            return
        activity.grant, activity.demoted = grant, True
        for call in activity.running:
            call.cancel()
        self._continue_demotion(activity)
        if activity.running:
            self._after(activity, timeout_ms, partial(self._report_overdue, activity, timeout_ms))

    def close(self) -> None:
        """Cancels all calls. Work that outlasts the lease ends the process."""
        self._closed = True
        for activity in self._activities.values():
            if activity.timer is not None:
                activity.timer.cancel()
        for call in self._calls:
            call.cancel(again=True)
        if self._work and self._end_stuck:
            wait_s = (self._lease_ms() + CANCEL_TIMEOUT_MS) / 1000
            asyncio.get_running_loop().call_later(wait_s, _exit_if_running, list(self._work))

    def _new_call(self, name: str, on_done: Callable[[Call], None]) -> Call:
        def done(call: Call) -> None:
            if (timer := self._calls.pop(call)) is not None:
                timer.cancel()
            self._work.pop(call, None)
            watchdog.forget(call)
            if not self._closed:
                on_done(call)

        call = Call(name, done)
        self._calls[call] = None
        if self._end_stuck:
            watchdog.watch(call, self._lease_ms())
        return call

    def _warn_if_slow(self, call: Call) -> None:
        if not call.done:
            self._calls[call] = call.loop.call_later(
                SLOW_MS / 1000, log.warning, "%s is still running after %d ms", call.name, SLOW_MS
            )

    def _start(self, activity: _Activity, name: str, callback: Callback) -> Call:
        call = self._new_call(f"{name} for {activity.grant}", partial(self._ended, activity, name))
        activity.running[call] = None
        call.start(callback, activity.grant)
        return call

    def _ended(self, activity: _Activity, name: str, call: Call) -> None:
        del activity.running[call]
        if activity.demoted:
            self._continue_demotion(activity)
        elif call.failure:
            self._on_failed(activity.grant, f"{name} raised {call.failure}")
        elif not activity.ready:
            activity.ready = True
            self._on_ready()

    def _continue_demotion(self, activity: _Activity) -> None:
        if activity.running:
            return
        if self._on_demote is not None and not activity.on_demote_called:
            activity.on_demote_called = True
            self._start(activity, "on_demote", self._on_demote)
            return
        if activity.timer is not None:
            activity.timer.cancel()
        del self._activities[activity.grant.slot]
        self._demotions_ended += 1
        self._on_stopped(activity.grant)

    # Code that does not stop. Each step starts the next timer, so a paused process skips none.

    def _after(self, activity: _Activity, wait_ms: int, then: Callable[[], None]) -> None:
        activity.timer = asyncio.get_running_loop().call_later(wait_ms / 1000, then)

    def _report_overdue(self, activity: _Activity, timeout_ms: int) -> None:
        log.error(
            "%s has not ended %d ms after the demotion; the member lets its lease run out",
            " and ".join(call.name for call in activity.running),
            timeout_ms,
        )
        if self._end_stuck:
            # An earlier cancellation would release the slot sooner than the lease does.
            self._after(activity, self._lease_ms(), partial(self._cancel_overdue, activity, [], 0))

    def _cancel_overdue(self, activity: _Activity, cancelled: list[Call], ended: int) -> None:
        # While other demotions end, this one may only be waiting for the thread that they share.
        if ended == self._demotions_ended:
            _exit_if_running(cancelled)
        calls = list(activity.running)
        for call in calls:
            log.error("%s is still running and is cancelled", call.name)
            call.cancel(again=True)
        check = partial(self._cancel_overdue, activity, calls, self._demotions_ended)
        self._after(activity, CANCEL_TIMEOUT_MS, check)


def _exit_if_running(calls: list[Call]) -> None:
    for call in calls:
        if not call.done:
            end_process(f"{call.name} does not end although it was cancelled")


def _ignore(call: Call) -> None:
    pass
