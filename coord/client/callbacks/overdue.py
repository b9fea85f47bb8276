"""Decides when application code has had its time to stop, and the process has to end.

1. Code that still runs a release timeout after its demotion is cancelled again. If that does not
   stop it within CANCEL_TIMEOUT_MS, the process ends.
2. If the lease was valid at the demotion, the process ends at the latest when an eighth of the
   lease is left, because the successor can start as soon as the lease has ended.
3. The same bound applies while the event loop is blocked or closed and the code works, because then
   nothing tells the code to stop. `blocked_loop.py` renews the lease for a release timeout first.

If the lease has run out for lack of acknowledgements, only rule 1 applies. Code that checks
`is_primary`, or that on_demote stops, learns of the loss only at that moment. An earlier bound
would end all such processes in every outage, when usually no successor can start. If the session
turns out to have survived, rule 2 applies from then on. For a lock, see `locks/tracker.py`.
"""

import asyncio
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import takewhile

from coord.client.callbacks.calls import Activity
from coord.client.callbacks.loop_probe import LoopProbe
from coord.client.callbacks.processes import Process
from coord.client.callbacks.stacks import thread_stack
from coord.client.callbacks.watchdog import CHECK_MS, EXIT_STATUS, end_process, hurry, watchdog
from coord.client.lease.ownership import Ownership
from coord.client.records import Grant
from coord.interfaces import MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client.callbacks")

CANCEL_TIMEOUT_MS = 1_000
REACTION_MS = 300
"""The least time that rules 2 and 3 leave the code, also when the process resumes from a pause."""
IDLE_MS = 500
"""The longest time between two checks. The member's clock may jump."""
LOG_MS = 200
"""How long the exit waits for the log once the lease has ended."""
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
        describe_stall: Callable[[], tuple[str, str]],
        report_exit: Callable[[Grant, str], threading.Event],
    ) -> None:
        """`now` reads the member's clock. For the last two, see `StallMonitor.describe_ongoing` and
        `LossReporter.report_before_exit`."""
        self._describe_stall = describe_stall
        self._report_exit = report_exit
        self._ownership = ownership
        self._now = now
        self._release_timeout_ms = release_timeout_ms
        self._enabled = enabled
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._working: dict[Activity, None] = {}
        self._stopping: dict[Activity, MemberMs] = {}
        """With the time of the demotion, oldest first."""
        self._cancelled: set[Activity] = set()
        self._lease_lost = False
        self._closed = False
        self._overdue_ms = 0
        """How long rule 1 has applied without any demotion ending."""
        self._exposed_ms = 0
        """How long rule 2 has applied without a break in the second half of the lease."""
        self._probe = LoopProbe.of(self._loop)

    def started(self, activity: Activity) -> None:
        if activity in self._cancelled:
            activity.calls[-1].overdue = True
        if self._enabled and not activity.demoted:
            self._working[activity] = None
            watchdog.watch(self)

    def demoted(self, activity: Activity) -> None:
        if self._enabled:
            self._lease_lost = self._ownership.left_ms() == 0
            self._stopping[activity] = self._now()
            self._working.pop(activity, None)
            watchdog.watch(self)

    def stopped(self, activity: Activity) -> None:
        self._stopping.pop(activity, None)
        self._cancelled.discard(activity)
        for call in activity.calls:
            call.overdue = False
        self._overdue_ms = 0  # Others may only have been waiting for the thread that they share.
        if not self._working and not self._stopping:
            self._exposed_ms = 0
            watchdog.forget(self)

    def close(self) -> None:
        self._closed = True

    def processes(self) -> list[Process]:
        activities = self._working | self._stopping
        return [
            process
            for activity in activities
            for call in activity.calls
            for process in call.processes()
        ]

    def check(self, elapsed_ms: int) -> int | None:
        """See `watchdog.Watched`."""
        if (self._closed or self._loop.is_closed()) and not self._describe(
            self._working | self._stopping
        ):
            return None
        stopping = self._stopping.copy()
        self._check_release_timeout(stopping, elapsed_ms)
        wait_ms = self._ownership.left_ms() - self._ownership.lease_ms // 2
        if wait_ms > 0:
            self._exposed_ms, self._lease_lost = 0, False
        else:
            self._check_stopping(stopping, elapsed_ms)
            wait_ms = self._check_loop()
        return CHECK_MS if stopping else max(CHECK_MS, min(wait_ms, IDLE_MS))

    def _check_release_timeout(self, stopping: dict[Activity, MemberMs], elapsed_ms: int) -> None:
        timeout_ms = self._release_timeout_ms()
        due = self._now() - timeout_ms
        overdue = list(takewhile(lambda activity: stopping[activity] <= due, stopping))
        if not overdue or self._ownership.stop_counts_from() > due:
            self._overdue_ms = 0
            return
        self._cancel_again(overdue)
        self._overdue_ms += elapsed_ms
        if self._overdue_ms >= CANCEL_TIMEOUT_MS and (names := self._describe(overdue)):
            what = f"did not stop within the release timeout of {timeout_ms} ms"
            self._end(f"{names} {what}", overdue[0], f"its work {what}")

    def _check_stopping(self, stopping: dict[Activity, MemberMs], elapsed_ms: int) -> None:
        """Rule 2."""
        if stopping and self._ownership.may_keep_slot:
            self._lease_lost = True
        if not stopping or self._lease_lost:
            self._exposed_ms = 0
            return
        self._exposed_ms += elapsed_ms
        left_ms, lease_ms = self._ownership.left_ms(), self._ownership.lease_ms
        if left_ms <= lease_ms // 4 and self._exposed_ms >= REACTION_MS // 2:
            self._cancel_again(stopping)
        if left_ms > lease_ms // 8 or self._exposed_ms < REACTION_MS:
            return
        if names := self._describe(stopping):
            what = "did not stop, and the lease is ending"
            self._end(f"{names} {what}", next(iter(stopping)), f"its work {what}")

    def _check_loop(self) -> int:
        """Rule 3. Returns how soon it can apply. A loop that is only busy still cancels work."""
        wait_ms = max(
            self._ownership.left_ms() - self._ownership.lease_ms // 8,
            REACTION_MS - self._probe.blocked_ms(2 * IDLE_MS),
        )
        if wait_ms > 0:
            return wait_ms
        working = self._working.copy()
        if names := self._describe(working, active_only=True):
            hurry()
            log.error("the event loop's thread is at:\n%s", thread_stack(self._thread))
            stall, remedy = self._describe_stall()
            self._end(
                f"the event loop is blocked or closed, so the lease is ending while {names} runs: "
                f"{stall}. While the nodes answer, a block may last for the group's release "
                f"timeout of {self._release_timeout_ms()} ms. {remedy}",
                next(iter(working)),
                stall,
            )
        return REACTION_MS // 2

    def _cancel_again(self, activities: Iterable[Activity]) -> None:
        for activity in activities:
            if activity not in self._cancelled and activity in self._stopping:
                self._cancelled.add(activity)
                self._call_in_loop(self._cancel, activity)

    def _cancel(self, activity: Activity) -> None:
        if names := self._describe([activity]):
            log.error("%s has not stopped in time", names)
        # A cancelled on_demote would end without having stopped the work. That is accepted only if
        # the successor may have started anyway.
        if self._lease_lost or not activity.on_demote_called:
            for call in activity.calls:
                call.cancel(again=True)
        for call in activity.calls:
            call.overdue = not call.done or bool(call.running())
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

    def _end(self, reason: str, activity: Activity, summary: str) -> None:
        """`summary` is for the history."""
        summary = f"{summary}, so it exits with status {EXIT_STATUS}"
        end_process(
            reason,
            self._ownership.left_ms() // 3 or LOG_MS,
            lambda: self._report_exit(activity.grant, summary),
        )
