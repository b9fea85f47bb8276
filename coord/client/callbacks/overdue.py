"""Decides when application code has had its time to stop, and the process has to end.

1. Code that still runs a release timeout after its demotion is cancelled again. If that does not
   stop it within CANCEL_TIMEOUT_MS, the process ends.
2. Code that was told to stop, and still runs just before the lease ends, is cancelled again. Then
   the process ends, because the successor can start. `exit_time.py` has the times.
3. The same holds for code that works while the event loop is blocked or closed, so that nothing
   tells it to stop. `blocked_loop.py` renews the lease for a release timeout first, and after
   that the process ends at half of the margin.

With a stop margin of 0, code may learn of a lost lease only when that has ended. Rule 2 then
applies only if the lease was valid at the demotion, or if the session turns out to have survived.
"""

import asyncio
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import takewhile

from coord.client.callbacks.calls import Activity
from coord.client.callbacks.exit_time import ExitTime, lead_ms, reaction_ms
from coord.client.callbacks.processes import Process
from coord.client.callbacks.stacks import thread_stack
from coord.client.callbacks.watchdog import CHECK_MS, EXIT_STATUS, end_process, hurry, watchdog
from coord.client.lease.ownership import Ownership
from coord.client.records import Grant
from coord.interfaces import MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client.callbacks")

CANCEL_TIMEOUT_MS = 1_000
BLOCKED_MS = 300
"""With a stop margin of 0, rule 3 applies once the event loop has been blocked for this long."""
IDLE_MS = 500
"""The longest time between two checks. The member's clock may jump."""
LOG_MS = 200
"""How long an exit under rule 1 waits for the log once the lease has ended."""
LOG_MIN_MS = 30
NAMES_MAX = 5


class OverdueCheck:
    """One for each member. `check` and `processes` run in other threads, the rest in the loop."""

    def __init__(
        self,
        ownership: Ownership,
        now: Callable[[], MemberMs],
        release_timeout_ms: Callable[[], int],
        *,
        enabled: bool,
        blocked_ms: Callable[[], int],
        describe_stall: Callable[[], tuple[str, str]],
        report_exit: Callable[[Grant, str], threading.Event],
    ) -> None:
        """`now` reads the member's clock. For the last three, see `LatenessMeter.blocked_ms`,
        `StallMonitor.describe_ongoing` and `LossReporter.report_before_exit`."""
        self._blocked_ms = blocked_ms
        self._describe_stall = describe_stall
        self._report_exit = report_exit
        self._ownership = ownership
        self._now = now
        self._release_timeout_ms = release_timeout_ms
        self._enabled = enabled
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._working: dict[Activity, None] = {}
        self._told: dict[Activity, None] = {}
        """Those that were told to stop, by a suspension or a demotion. None of them is working."""
        self._demoted: dict[Activity, MemberMs] = {}
        """Those of `_told` whose term has ended, with the time of that, oldest first."""
        self._revoked: dict[Activity, MemberMs] = {}
        """Those of `_demoted` whose slot no renewal keeps, with their deadline, earliest first."""
        self._margins: frozenset[int] = frozenset()
        """The stop margins of all activities since there was none."""
        self._interrupted: set[Activity] = set()
        """Those of `_told` whose waits for the nodes fail (`node_waits.py`)."""
        self._cancelled: set[Activity] = set()
        """Those of `_told` that were cancelled again."""
        self._lease_lost = False
        """The lease had run out at the last demotion, and has not been renewed since."""
        self._closed = False
        self._overdue_ms = 0
        """How long rule 1 has applied without any demotion ending."""
        self._exit_time = ExitTime()

    def started(self, activity: Activity) -> None:
        if activity in self._interrupted:
            activity.calls[-1].overdue = True
        if self._enabled and not activity.is_stopping:
            self._watch(activity, self._working)

    def told_to_stop(self, activity: Activity) -> None:
        if self._enabled:
            self._watch(activity, self._told)
            self._working.pop(activity, None)

    def demoted(self, activity: Activity, *, is_revoked: bool) -> None:
        if self._enabled:
            self._lease_lost = self._ownership.left_ms() == 0
            self._demoted[activity] = self._now()
            if is_revoked:
                self._revoked[activity] = self._ownership.ends_ms()
            self.told_to_stop(activity)

    def stopped(self, activity: Activity) -> None:
        self._told.pop(activity, None)
        self._demoted.pop(activity, None)
        self._revoked.pop(activity, None)
        self._give_time([activity])
        self._overdue_ms = 0  # Others may only have been waiting for the thread that they share.
        if not self._working and not self._told:
            self._margins = frozenset()
            watchdog.forget(self)

    def close(self) -> None:
        self._closed = True

    def processes(self) -> list[Process]:
        activities = self._working | self._told
        return [
            process
            for activity in activities
            for call in activity.calls
            for process in call.processes()
        ]

    def check(self, elapsed_ms: int) -> int | None:
        """See `watchdog.Watched`."""
        is_closed = self._closed or self._loop.is_closed()
        if is_closed and not self._describe(self._working | self._told):
            return None
        self._check_release_timeout(elapsed_ms)
        wait_ms = self._check_lease()
        return CHECK_MS if self._demoted else max(CHECK_MS, min(wait_ms, IDLE_MS))

    def _watch(self, activity: Activity, activities: dict[Activity, None]) -> None:
        self._margins |= {activity.margin_ms}
        activities[activity] = None
        watchdog.watch(self)

    def _check_release_timeout(self, elapsed_ms: int) -> None:
        """Rule 1."""
        timeout_ms, demoted = self._release_timeout_ms(), self._demoted.copy()
        due = self._now() - timeout_ms
        overdue = list(takewhile(lambda activity: demoted[activity] <= due, demoted))
        if not overdue:
            self._overdue_ms = 0
            return
        self._cancel_again(overdue)
        self._overdue_ms += elapsed_ms
        if self._overdue_ms < CANCEL_TIMEOUT_MS:
            return
        warning = next((one.at_risk.name for one in overdue if one.at_risk and one.is_warning), "")
        if names := self._describe(overdue) or warning:
            what = f"did not stop within the release timeout of {timeout_ms} ms"
            log_ms = self._ownership.left_ms() // 3 or LOG_MS
            self._end(f"{names} {what}", overdue[0], f"its work {what}", log_ms)

    def _check_lease(self) -> int:
        """Rules 2 and 3. Returns how soon they can apply."""
        if not (margins := self._margins):
            return 0
        has_margin = 0 not in margins
        margin_ms = min(margins) if has_margin else self._ownership.lease_ms // 4
        now = self._now()
        ends_ms = next(iter(self._revoked.copy().values()), self._ownership.ends_ms())
        exit_ms = self._exit_time.check(now, ends_ms, margin_ms, max(margin_ms, *margins))
        if ends_ms - now > margin_ms:
            self._lease_lost = False
            if suspended := self._interrupted.copy() - self._demoted.copy().keys():
                self._call_in_loop(self._give_time, suspended)
            return ends_ms - now - margin_ms
        if exit_ms <= ends_ms and self._blocked_ms() >= self._release_timeout_ms():
            exit_ms = min(exit_ms, ends_ms - margin_ms // 2)  # That leaves time for the report.
        told = self._told.copy() if has_margin or not self._lease_lost else {}
        self._interrupt_waits(told)
        if now >= exit_ms - reaction_ms(margin_ms):
            self._cancel_again(told)
        if now < ends_ms - lead_ms(margin_ms) - reaction_ms(margin_ms) // 2 and now < exit_ms:
            return 0
        working = self._working.copy() if has_margin or self._blocked_ms() >= BLOCKED_MS else {}
        active = self._describe(working, active_only=True)
        log_ms = max(LOG_MIN_MS, (ends_ms - now) // 2)
        if not told and not active:
            self._exit_time.count_as_paused()
        elif now >= exit_ms and (names := self._describe(told)):
            what = "did not stop, and the lease is ending"
            remedy = "Make its steps shorter than the stop margin, or raise the lease"
            reason = f"{names} {what}. {remedy}"
            self._end(reason, next(iter(told)), f"its work {what}", log_ms)
        elif now >= exit_ms and active:
            self._end_blocked(active, next(iter(working)), log_ms)
        return 0

    def _end_blocked(self, names: str, activity: Activity, log_ms: int) -> None:
        hurry()
        log.error("the event loop's thread is at:\n%s", thread_stack(self._thread))
        stall, remedy = self._describe_stall()
        reason = (
            f"the event loop is blocked or closed, so the lease is ending while {names} runs: "
            f"{stall}. While the nodes answer, a block may last for the group's release "
            f"timeout of {self._release_timeout_ms()} ms. {remedy}"
        )
        self._end(reason, activity, stall, log_ms)

    def _interrupt_waits(self, activities: Iterable[Activity]) -> None:
        self._once_in_loop(self._mark_overdue, activities, self._interrupted)

    def _mark_overdue(self, activity: Activity) -> None:
        if activity not in self._told:  # It has stopped meanwhile.
            self._give_time([activity])
            return
        for call in activity.calls:
            call.overdue = not call.done or bool(call.running())

    def _give_time(self, activities: Iterable[Activity]) -> None:
        """They have stopped, or their lease has been renewed."""
        for activity in activities:
            self._interrupted.discard(activity)
            self._cancelled.discard(activity)
            for call in activity.calls:
                call.overdue = False

    def _cancel_again(self, activities: Iterable[Activity]) -> None:
        self._interrupt_waits(activities)
        self._once_in_loop(self._cancel, activities, self._cancelled)

    def _once_in_loop(
        self, act: Callable[[Activity], None], activities: Iterable[Activity], done: set[Activity]
    ) -> None:
        """Acts on those that were told to stop, and adds them to `done`. It wakes the loop once:
        a wake-up for each of thousands would delay the next check, which then sees a pause."""

        def act_on_all() -> None:
            for activity in new:
                act(activity)

        if new := [one for one in activities if one not in done and one in self._told]:
            done.update(new)
            self._call_in_loop(act_on_all)

    def _cancel(self, activity: Activity) -> None:
        if activity not in self._told:
            self._give_time([activity])
            return
        if names := self._describe([activity]):
            log.error("%s has not stopped in time", names)
        # A cancelled on_demote would end without having stopped the work. That is accepted only if
        # the successor may have started anyway, and the margin of 0 says that this is expected.
        if not activity.on_demote_called or (self._lease_lost and not activity.margin_ms):
            for call in activity.calls:
                call.cancel(again=True)
        for call in activity.calls:
            call.stop(again=True)

    def _call_in_loop(self, function: Callable[..., object], *args: object) -> None:
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(function, *args)

    def _describe(self, activities: Iterable[Activity], *, active_only: bool = False) -> str:
        """Empty if nothing runs."""
        active_only = active_only or not self._loop.is_running()
        names: list[str] = []
        for activity in activities:
            for call in activity.calls:
                names += call.describe(active_only=active_only)
            if len(names) > NAMES_MAX:
                return f"{', '.join(names[:NAMES_MAX])} and more"
        return " and ".join(names)

    def _end(self, reason: str, activity: Activity, summary: str, log_ms: int) -> None:
        """`summary` is for the history."""
        summary = f"{summary}, so it exits with status {EXIT_STATUS}"
        end_process(reason, log_ms, lambda: self._report_exit(activity.grant, summary))
