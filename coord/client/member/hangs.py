"""The `hang_timeout_ms` of `run_while_primary`: gives up a slot whose work has stopped moving."""

import asyncio

from coord.client.callbacks.calls import Call
from coord.client.callbacks.stacks import locate
from coord.client.member.runner import SessionRunner
from coord.client.records import Grant
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

PAUSED_CHECK_MS = 1_000
LATE_MS = 100
"""A timer that fires this late shows that the whole process was held up, and the work with it."""


class HangTimer:
    """`still_working` only stores the time, so the work may call it at any rate. This timer fires
    about once per timeout. It runs on the loop's clock, which leaves out a suspend."""

    def __init__(self, runner: SessionRunner, call: Call, grant: Grant, timeout_ms: int) -> None:
        self._runner, self._call, self._grant, self._timeout_ms = runner, call, grant, timeout_ms
        self._extended = self._logged = False
        call.working_s = runner.clock.engine_s()
        self._check_after(timeout_ms)

    def close(self) -> None:
        self._timer.cancel()

    def _check_after(self, wait_ms: int) -> None:
        self._due_s = self._runner.clock.engine_s() + wait_ms / 1000
        self._timer = asyncio.get_running_loop().call_later(wait_ms / 1000, self._check)

    def _check(self) -> None:
        call, runner, grant = self._call, self._runner, self._grant
        if call.done or call.cancel_requested or runner.ownership.term(grant.slot) != grant.term:
            return
        now_s = runner.clock.engine_s()
        silent_ms = int((now_s - call.working_s) * 1000)
        late_ms = int((now_s - self._due_s) * 1000)
        if silent_ms < self._timeout_ms:
            self._extended = self._logged = False
            self._check_after(self._timeout_ms - silent_ms)
        elif late_ms >= LATE_MS and not self._extended:
            self._extended = True  # Only once, or a process that is always late would never fail.
            self._check_after(self._timeout_ms)
        else:
            self._give_up(silent_ms)

    def _give_up(self, silent_ms: int) -> None:
        runner, grant, paused = self._runner, self._grant, self._runner.tracker.notices.paused
        reason = f"the work hung: no call of still_working() within {self._timeout_ms} ms"
        if not paused or not self._logged:
            log.error(
                "%s has not called still_working() for %d ms%s. %s",
                *(self._call.name, silent_ms),
                ", but goes on while the group is paused" if paused else "",
                locate(self._call),
            )
        if paused:  # No other member would take over.
            self._logged = True
            self._check_after(min(self._timeout_ms, PAUSED_CHECK_MS))
        else:
            runner.report_loss(grant.slot, grant.term, reason)
            runner.fail_slot(grant.slot, reason)
