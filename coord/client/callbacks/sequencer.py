"""Runs a member's callbacks and work in order for each slot, and waits until they have stopped."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeAlias

from coord.client.callbacks import tracking
from coord.client.callbacks.activity import Activity
from coord.client.callbacks.calls import Call, current_call
from coord.client.callbacks.overdue import OverdueCheck
from coord.client.callbacks.spawned import POLL_MS, Spawned
from coord.client.records import Grant
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client.callbacks")

Callback: TypeAlias = Callable[[Grant], Awaitable[object] | object]

SLOW_MS = 10_000
"""A callback that nothing has asked to stop is logged after this time, and keeps running."""


class Callbacks:
    """For each grant: on_promote, the work, cancellation of both, on_demote, and last the wait
    for what the first two have started. on_demote does not wait for that, because it may be what
    stops it.

    Each step is started by the end of the previous one, not by a task, because applications may
    cancel all tasks.
    """

    def __init__(
        self,
        on_promote: Callback | None,
        on_demote: Callback | None,
        on_at_risk: Callback | None,
        *,
        overdue: OverdueCheck,
        track: bool,
        on_ready: Callable[[Grant], None],
        on_failed: Callable[[Grant, str], None],
        on_stopped: Callable[[Grant], None],
    ) -> None:
        """`on_ready` is called when on_promote returns, `on_failed` when it or the work raises, and
        `on_stopped` when nothing runs under the grant any more. Without `track`, what the code
        starts is not recorded.

        A call may be cancelled several times. One that stands for a thread must keep waiting for
        the thread, or the slot would be released while it works.
        """
        self._on_promote = on_promote
        self._on_demote = on_demote
        self._on_at_risk = on_at_risk
        self._overdue = overdue
        self._track = track
        self._on_ready = on_ready
        self._on_failed = on_failed
        self._on_stopped = on_stopped
        self._activities: dict[int, Activity] = {}
        self._calls: dict[Call, asyncio.TimerHandle | None] = {}
        """All unfinished calls, some with the timer that logs them as slow."""
        self._at_risk: dict[int, Call] = {}
        self._notifying: dict[str, Callable[[], None] | None] = {}
        """The notifications that are running, each with the next one of its name."""
        self._closed = False

    @property
    def caller(self) -> Call | None:
        """The call of this member from which the current code was reached, if a release would wait
        for that call or for something that it has started."""
        call = current_call.get()
        if call is None or call in self._calls:
            return call
        held = (spawned for activity in self._activities.values() for spawned in activity.spawned)
        return call if call.spawned and call.spawned.running() and call.spawned in held else None

    def is_starting(self, slot: int) -> bool:
        """Whether the current code belongs to the slot's on_promote or work."""
        activity = self._activities.get(slot)
        return activity is not None and not activity.demoted and self.caller in activity.running

    def ready_grant(self, slot: int) -> Grant | None:
        """The slot's grant, from the return of on_promote until the demotion."""
        activity = self._activities.get(slot)
        return activity.grant if activity and activity.ready and not activity.demoted else None

    def still_working(self, slot: int, now_s: float) -> None:
        """Counts for the slot's call that this code belongs to, or else for all of its calls. Any
        thread may call it."""
        if (activity := self._activities.get(slot)) is not None:
            own, calls = current_call.get(), activity.running.copy()
            for call in [own] if own is not None and own in calls else calls:
                call.working_s = now_s

    def promote(self, grant: Grant) -> None:
        activity = self._activities[grant.slot] = Activity(grant)
        if self._on_promote is None:
            activity.ready = True
        else:
            spawned = Spawned(self._on_promote, is_work=False)
            self._warn_if_slow(self._start(activity, "on_promote", self._on_promote, spawned))

    def start_work(self, grant: Grant, work: Callback, spawned: Spawned) -> Call:
        """`grant` must be the slot's `ready_grant`."""
        return self._start(self._activities[grant.slot], "the work", work, spawned)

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
        call = self._at_risk[grant.slot] = self._new_call(f"on_at_risk for {grant}", lambda _: None)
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

    def demote(self, grant: Grant) -> None:
        """Cancels on_promote and the work, and calls on_demote once they have ended. Skips
        on_demote if the slot was never promoted."""
        activity = self._activities.get(grant.slot)
        if activity is None:
            self._on_stopped(grant)
            return
        activity.grant, activity.demoted = grant, True
        for call in activity.running:
            call.cancel()
        for spawned in activity.spawned:
            spawned.prepare_stop()
        if activity.running or activity.spawned or self._on_demote is not None:
            self._overdue.demoted(activity)  # It wakes a thread.
        self._continue_demotion(activity)

    def remove_on_demote(self) -> None:
        self._on_demote = None

    def close(self) -> None:
        """Cancels all calls. The watchdog goes on checking those that do not end."""
        self._closed = True
        for call in self._calls:
            call.cancel(again=True)
        self._overdue.close()

    def _new_call(self, name: str, on_done: Callable[[Call], None]) -> Call:
        def done(call: Call) -> None:
            if (timer := self._calls.pop(call)) is not None:
                timer.cancel()
            if not self._closed:
                on_done(call)

        call = Call(name, done)
        self._calls[call] = None
        return call

    def _warn_if_slow(self, call: Call) -> None:
        if not call.done:
            self._calls[call] = call.loop.call_later(
                SLOW_MS / 1000, log.warning, "%s is still running after %d ms", call.name, SLOW_MS
            )

    def _start(
        self, activity: Activity, name: str, callback: Callback, spawned: Spawned | None = None
    ) -> Call:
        call = self._new_call(f"{name} for {activity.grant}", partial(self._ended, activity, name))
        if spawned is not None and self._track:
            tracking.install(call.loop)
            call.spawned = spawned
            activity.add(spawned)
        activity.running[call] = None
        self._overdue.started(activity)
        call.start(callback, activity.grant)
        return call

    def _ended(self, activity: Activity, name: str, call: Call) -> None:
        del activity.running[call]
        if activity.demoted:
            self._continue_demotion(activity)
        elif call.failure:
            self._on_failed(activity.grant, f"{name} raised {call.failure}")
        elif not activity.ready:
            activity.ready = True
            self._on_ready(activity.grant)

    def _continue_demotion(self, activity: Activity) -> None:
        if activity.running:
            return
        if self._on_demote is not None and not activity.on_demote_called:
            activity.on_demote_called = True
            self._start(activity, "on_demote", self._on_demote)
            return
        for spawned in activity.spawned:
            spawned.stop()
        self._release_if_stopped(activity)

    def _release_if_stopped(self, activity: Activity) -> None:
        if self._closed:
            return
        if any(spawned.running() for spawned in activity.spawned):
            loop = asyncio.get_running_loop()
            loop.call_later(POLL_MS / 1000, self._release_if_stopped, activity)
            return
        del self._activities[activity.grant.slot]
        self._overdue.stopped(activity)
        self._on_stopped(activity.grant)
