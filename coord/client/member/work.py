"""`Member.run_while_primary`: runs a coroutine function for as long as a slot is safely owned."""

import asyncio
import inspect
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from contextlib import closing, nullcontext, suppress
from typing import TypeAlias

from coord.client.callbacks.calls import Call, check_callback
from coord.client.callbacks.libraries import package_of
from coord.client.callbacks.scope import POLL_MS
from coord.client.member.hangs import HangTimer
from coord.client.member.runner import SessionRunner
from coord.client.member.slots import SlotCheck
from coord.client.records import Grant
from coord.client.runtime.timers import DeadlineTimer
from coord.errors import InvalidArgument
from coord.interfaces import MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

Work: TypeAlias = Callable[[Grant], Awaitable[object]]

LATE_MS = 20
"""The least time for the cleanup of work that was cancelled only after the lease had ended."""


class WorkRunner:
    """Starts the work, and has it stopped at its margin. `Callbacks` cancels it on demotion."""

    def __init__(
        self,
        runner: SessionRunner,
        work: Work,
        slot: int,
        margin_ms: int | None,
        hang_timeout_ms: int | None = None,
    ) -> None:
        check_callback("work", work, "grant")
        self._slot_check = SlotCheck(runner.slots, slot)
        if hang_timeout_ms is not None and not hang_timeout_ms > 0:
            raise InvalidArgument(
                f"hang_timeout_ms must be above 0, not {hang_timeout_ms}: pass None for no timeout"
            )
        self._runner = runner
        self._hang_timeout_ms = hang_timeout_ms
        self._work = work
        self._slot = slot
        self._margin_ms = margin_ms
        self._finished: Grant | None = None
        """That of the promotion in which the work has returned. A resumption has a new one."""
        self._not_async = False
        # In the background the lease may not be known yet, and an error must not depend on that.
        if (margin_ms or 0) < 0 or (not runner.in_background and self._margin_problem()):
            raise InvalidArgument(self._margin_problem())

    def _margin_problem(self) -> str:
        lease_ms = self._runner.ownership.lease_ms
        if self._margin_ms is None or 0 <= self._margin_ms <= lease_ms // 2:
            return ""
        lease = f"the group's lease of {lease_ms} ms" if lease_ms else "the group's lease"
        return (
            f"stop_margin_ms must be between 0 and half of {lease}, not {self._margin_ms}: "
            f"lower it, or raise the lease"
        )

    async def run(self) -> None:
        remove_margin = self._runner.tracker.add_stop_margin(self._stop_margin_ms)
        try:
            with self._runner.serving.work_follows(self._slot):
                await self._run()
        finally:
            remove_margin()

    async def _run(self) -> None:
        runner = self._runner
        while True:
            await runner.changes.until(
                lambda: runner.leaving or self._check_slot() or self._startable_grant() is not None
            )
            if runner.leaving:
                return
            if (grant := self._startable_grant()) is not None:
                if problem := self._margin_problem():
                    log.warning("%s. Half of the lease is used instead", problem)
                package, margin_ms = package_of(self._work), self._stop_margin_ms()
                call = runner.callbacks.start_work(grant, self._call_work, package, margin_ms)
                runner.suspension.follow()
                hang_ms = self._hang_timeout_ms
                with closing(HangTimer(runner, call, grant, hang_ms)) if hang_ms else nullcontext():
                    await self._supervise(call, grant)
            if self._not_async:
                raise InvalidArgument(
                    "work returned nothing to await: define it with `async def`, or use "
                    "coord.sync.Member for blocking work"
                )

    def _check_slot(self) -> bool:
        """Raises NotFound, or else returns False. A slot that is removed later is no error: that
        would end every process of the service at once."""
        if not self._slot_check.has_existed:
            self._slot_check.raise_if_missing()
        elif self._slot >= self._runner.slots.reported > 0:
            self._runner.slots.warn_if_missing(self._slot)
        return False

    def _startable_grant(self) -> Grant | None:
        grant = self._runner.callbacks.ready_grant(self._slot)
        if grant is None or grant is self._finished or self._stop_at_ms() is None:
            return None
        return grant

    def _stop_at_ms(self) -> MemberMs | None:
        """When the work has to be cancelled, unless the lease is renewed. None: now."""
        now = self._runner.clock.member_ms()
        at_ms = self._runner.stop_at_ms(self._stop_margin_ms())
        return at_ms if now < at_ms else None

    def _stop_margin_ms(self) -> int:
        lease_ms = self._runner.ownership.lease_ms
        if self._margin_ms is None:
            return self._runner.suspension.margin_ms() or lease_ms // 4
        return min(self._margin_ms, lease_ms // 2)

    async def _call_work(self, grant: Grant) -> None:
        if self._runner.ownership.term(grant.slot) != grant.term:
            return  # The slot was lost before this task's first step.
        result: object = self._work(grant)
        self._not_async = not inspect.isawaitable(result)
        while inspect.isawaitable(result):
            result = await result

    async def _supervise(self, call: Call, grant: Grant) -> None:
        """Returns when the work has ended and may be started again."""
        try:
            while not call.done and (at_ms := self._stop_at_ms()) is not None:
                await self._wait_for_call(call, at_ms)
            if not call.done and not call.cancel_requested:
                self._stop_at_margin(call)
            timeout_ms = self._runner.ownership.left_ms() + self._runner.release_timeout_ms
            await self._stop(call, timeout_ms)
            await call.wait()
            if call.cancel_requested:
                await self._stop_spawned(grant, call, timeout_ms)
        except asyncio.CancelledError:
            await self._stop(call, self._runner.release_timeout_ms)
            if call.done and self._is_held(grant):
                call.stop()
            raise
        if not call.cancel_requested:
            self._finished = grant
            if not call.failure:
                log.info("%s has returned; it starts again at the next promotion", call.name)

    def _stop_at_margin(self, call: Call) -> None:
        if self._runner.suspension.margin_ms():
            self._runner.suspension.suspend([self._slot], self._stop_margin_ms())
        else:  # The member stays primary until its lease ends.
            log.warning("%s is cancelled, because the lease is about to end", call.name)

    async def _stop(self, call: Call, timeout_ms: int) -> None:
        """Cancels the work and waits for it, at most for the timeout."""
        call.cancel()
        ownership, clock = self._runner.ownership, self._runner.clock
        margin_ends_ms = clock.member_ms() + self._stop_margin_ms()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1000):
                while not call.done and ownership.left_ms() > 0:
                    await self._wait_for_call(call, self._runner.stop_at_ms(0))
                await call.wait(max(LATE_MS, margin_ends_ms - clock.member_ms()))
                if not call.done:
                    # Libraries sometimes swallow a cancellation.
                    log.error("%s has outlasted the lease and is cancelled again", call.name)
                    call.cancel(again=True)
                    await call.wait()
        if not call.done:  # The demotion ends it, or else the process.
            self._runner.fail_slot(self._slot, "the work did not stop")

    async def _stop_spawned(self, grant: Grant, call: Call, timeout_ms: int) -> None:
        """Keeps the work from starting again beside what it has left running. After a demotion or
        suspension, `Callbacks` does that."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1000):
                while self._is_held(grant) and call.running():
                    call.stop()
                    await sleep(POLL_MS / 1000)
                return
        if self._is_held(grant):
            self._runner.fail_slot(self._slot, "the work did not stop")

    async def _wait_for_call(self, call: Call, at: MemberMs) -> None:
        """Like `Call.wait`, until a time on the member's clock."""
        clock = self._runner.clock
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as timeout:
                timer = DeadlineTimer(clock, at, lambda: timeout.reschedule(0))
                try:
                    await call.wait()
                finally:
                    timer.cancel()

    def _is_held(self, grant: Grant) -> bool:
        return self._runner.callbacks.ready_grant(self._slot) is grant
