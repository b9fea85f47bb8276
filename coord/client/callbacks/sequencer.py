"""Runs a member's callbacks and work in order for each slot, and waits until they have stopped."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TypeAlias

from coord.client.callbacks import tracking
from coord.client.callbacks.calls import Activity, Call, current_call
from coord.client.callbacks.libraries import package_of
from coord.client.callbacks.overdue import OverdueCheck
from coord.client.callbacks.scope import POLL_MS, log
from coord.client.records import Grant

Callback: TypeAlias = Callable[[Grant], Awaitable[object] | object]

SLOW_MS = 10_000
"""A callback that nothing has asked to stop is logged after this time, and keeps running."""


@dataclass(eq=False)
class Callbacks:
    """For each grant: on_promote, the work, cancellation of both, on_demote, and last the wait
    for what the first two have started. on_demote does not wait for that, because it may be what
    stops it.

    Each step is started by the end of the previous one, not by a task, because applications may
    cancel all tasks. A call may be cancelled several times. One that stands for a thread must keep
    waiting for the thread, or the slot would be released while it works.
    """

    on_promote: Callback | None
    on_demote: Callback | None
    on_at_risk: Callback | None
    overdue: OverdueCheck
    track: bool  # Whether what the code starts is recorded.
    on_ready: Callable[[Grant], None]  # on_promote has returned.
    on_failed: Callable[[Grant, str], None]  # It or the work has raised.
    on_stopped: Callable[[Grant], None]  # Nothing runs under the grant any more.
    margin_ms: Callable[[], int]  # The member's stop margin.
    awaits_at_risk: bool  # Whether a release waits for on_at_risk.

    def __post_init__(self) -> None:
        self._activities: dict[int, Activity] = {}
        self._calls: dict[Call, asyncio.TimerHandle | None] = {}
        """All unfinished calls, some with the timer that logs them as slow."""
        self._at_risk: dict[int, Call] = {}
        self._notifying: dict[str, Callable[[], None] | None] = {}
        """The notifications that are running, each with the next one of its name."""
        self._has_had_work = False
        self._closed = False

    @property
    def has_code(self) -> bool:
        """False for a member that only asks for its terms."""
        return self._has_had_work or self.on_promote is not None or self.on_demote is not None

    def is_busy(self, slot: int) -> bool:
        """True from `promote` until the slot's code has stopped."""
        return slot in self._activities

    def needs_notice(self, slot: int) -> bool:
        """Whether the slot has code to stop, apart from running work, which has its own margin."""
        if (activity := self._activities.get(slot)) is None:
            return False
        return self.on_demote is not None or any(
            call.running() if call.done else call.cancel_requested or not call.is_work
            for call in activity.calls
        )

    @property
    def caller(self) -> Call | None:
        """The call of this member from which the current code was reached, if a release would wait
        for that call or for something that it has started."""
        call = current_call()
        if call is None or call in self._calls:
            return call
        is_held = any(call in activity.calls for activity in self._activities.values())
        return call if is_held and call.running() else None

    def is_starting(self, slot: int) -> bool:
        """Whether the current code belongs to the slot's on_promote or work."""
        activity, call = self._activities.get(slot), current_call()
        is_own = activity is not None and not activity.is_stopping and call in activity.calls
        return is_own and call in self._calls

    def ready_grant(self, slot: int) -> Grant | None:
        """The slot's grant, from the return of on_promote until its code is told to stop."""
        activity = self._activities.get(slot)
        return activity.grant if activity and activity.ready and not activity.is_stopping else None

    def still_working(self, slot: int, now_s: float) -> None:
        """Counts for the slot's call that this code belongs to, or else for all of its calls. Any
        thread may call it."""
        if (activity := self._activities.get(slot)) is not None:
            own, calls = current_call(), [call for call in activity.calls if not call.done]
            for call in [own] if own is not None and own in calls else calls:
                call.working_s = now_s

    def promote(self, grant: Grant) -> None:
        activity = self._activities[grant.slot] = Activity(grant, self.margin_ms())
        if self.on_promote is None:
            activity.ready = True
        else:
            package = package_of(self.on_promote)
            self._warn_if_slow(self._step(activity, "on_promote", self.on_promote, package))

    def start_work(self, grant: Grant, work: Callback, package: str, margin_ms: int) -> Call:
        """`grant` must be the slot's `ready_grant`, and `package` is the application's."""
        activity, self._has_had_work = self._activities[grant.slot], True
        if activity.margin_ms:  # on_demote follows the work, so the work stops in time for it.
            activity.margin_ms = max(margin_ms, self.margin_ms() if self.on_demote else 0)
        activity.calls = tuple(  # Drops earlier runs that have left nothing running.
            call for call in activity.calls if not (call.is_work and call.done) or call.running()
        )
        return self._step(activity, "the work", work, package)

    def at_risk(self, grant: Grant) -> None:
        """Cancels the slot's previous on_at_risk, so that calls that hang do not accumulate."""
        if self.on_at_risk is None:
            return
        previous = self._at_risk.get(grant.slot)
        if previous is not None and not previous.done:
            if previous.cancel_requested:
                return
            log.warning("%s is still running and is cancelled", previous.name)
            previous.cancel()
        call = self._at_risk[grant.slot] = Call(f"on_at_risk for {grant}")
        self._warn_if_slow(self._start(call, partial(self.on_at_risk, grant), lambda: None))

    def notify(self, name: str, callback: Callable[..., object], *args: object) -> None:
        """Runs a callback that belongs to no slot. While one of the same name is running, only the
        latest request is kept."""
        if name in self._notifying:
            self._notifying[name] = partial(self.notify, name, callback, *args)
            return

        def done() -> None:
            if (following := self._notifying.pop(name)) is not None:
                following()

        self._notifying[name] = None
        self._warn_if_slow(self._start(Call(name), partial(callback, *args), done))

    def suspend(self, grant: Grant) -> None:
        """Stops the slot's code, while the member keeps the term. `promote` starts it again."""
        if (activity := self._activities.get(grant.slot)) is not None:
            activity.grant = grant
            self.overdue.told_to_stop(activity)
            self._stop(activity)

    def demote(self, grant: Grant, *, is_revoked: bool) -> None:
        """The term has ended. Skips on_demote if the slot was never promoted, or is suspended.
        `is_revoked`: renewals no longer keep the slot from others."""
        if (activity := self._activities.get(grant.slot)) is None:
            activity = Activity(grant, self.margin_ms(), on_demote_called=True)
            self._activities[grant.slot] = activity
        activity.grant = grant
        activity.at_risk = self._at_risk.get(grant.slot) if self.awaits_at_risk else None
        awaits_on_demote = self.on_demote is not None and not activity.on_demote_called
        if activity.calls or awaits_on_demote or activity.is_warning:
            self.overdue.demoted(activity, is_revoked=is_revoked)  # It wakes a thread.
        if not activity.is_stopping:
            self._stop(activity)

    def close(self) -> None:
        """Cancels all calls. The watchdog goes on checking those that do not end."""
        self._closed = True
        for call in self._calls:
            call.cancel(again=True)
        self.overdue.close()

    def _stop(self, activity: Activity) -> None:
        """Cancels on_promote and the work, and calls on_demote once they have ended."""
        activity.is_stopping = True
        for call in activity.calls:
            call.prepare_stop()
            call.cancel()
        self._continue_demotion(activity)

    def _start(self, call: Call, function: Callable[[], object], then: Callable[[], None]) -> Call:
        def done() -> None:
            if (timer := self._calls.pop(call)) is not None:
                timer.cancel()
            if not self._closed:
                then()

        self._calls[call] = None
        call.start(function, done)
        return call

    def _warn_if_slow(self, call: Call) -> None:
        if not call.done:
            self._calls[call] = call.loop.call_later(
                SLOW_MS / 1000, log.warning, "%s is still running after %d ms", call.name, SLOW_MS
            )

    def _step(self, activity: Activity, name: str, callback: Callback, package: str = "") -> Call:
        grant = activity.grant
        call = Call(f"{name} for {grant}", package if self.track else "", name == "the work")
        call.may_interrupt = not activity.on_demote_called
        if name == "on_promote" and self.on_demote is not None and activity.margin_ms:
            call.helpers = []
        if call.package:
            tracking.install(call.loop)
        activity.calls += (call,)
        self.overdue.started(activity)
        return self._start(call, lambda: callback(grant), lambda: self._ended(activity, name, call))

    def _ended(self, activity: Activity, name: str, call: Call) -> None:
        if activity.is_stopping:
            self._continue_demotion(activity)
        elif call.failure:
            self.on_failed(activity.grant, f"{name} raised {call.failure}")
        elif not activity.ready:
            activity.ready = True
            self.on_ready(activity.grant)

    def _continue_demotion(self, activity: Activity) -> None:
        if self._closed or not all(call.done for call in activity.calls):
            return
        if self.on_demote is not None and not activity.on_demote_called:
            activity.on_demote_called = True
            self._step(activity, "on_demote", self.on_demote)
            return
        for call in activity.calls:
            call.stop()
        if activity.is_warning or any(call.running() for call in activity.calls):
            asyncio.get_running_loop().call_later(POLL_MS / 1000, self._continue_demotion, activity)
            return
        del self._activities[activity.grant.slot]
        self.overdue.stopped(activity)
        self.on_stopped(activity.grant)
