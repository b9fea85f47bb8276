"""Connects one member to the host clock: renews after a pause, and reports a clock that fails."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from coord.client.lease.ownership import Ownership
from coord.client.runtime.timers import last_interruption
from coord.core.warnings import MemberCode, StatusWarning
from coord.interfaces import Clock
from coord.system.host_clock import PauseMeter
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")


class PauseMonitor:
    """Does nothing for a member without a host clock."""

    def __init__(
        self, name: str, clock: Clock, ownership: Ownership, renew: Callable[[], object]
    ) -> None:
        self._name, self._clock, self._ownership, self._renew = name, clock, ownership, renew
        self._loop = asyncio.get_running_loop()
        self._meter: PauseMeter | None = getattr(clock, "pauses", None)
        self._warning: StatusWarning | None = None
        if self._meter is not None:
            self._meter.leases[ownership.left_ms] = self._wake

    def close(self) -> None:
        if self._meter is not None:
            self._meter.leases.pop(self._ownership.left_ms, None)

    def lag_ms(self) -> int:
        """See `HostClock.lag_ms`."""
        return self._meter.clock.lag_ms() if self._meter else 0

    def check_clock(self) -> StatusWarning | None:
        """Returns the warning for operators, if there is one, and logs its start and end."""
        if self._meter is None:
            return None
        failure = self._meter.clock.failure()
        if failure and not self._warning:
            self._warning = MemberCode.HOST_CLOCK_FAILS(
                "the host clock keeps failing",
                f" ({self._meter.clock.name}: {failure}), so a pause of the VM "
                f"goes unnoticed; repair it, or choose another one with host_clock",
            )
            log.warning("%s: %s", self._name, self._warning)
        elif self._warning and not failure:
            self._warning = None
            log.warning("%s: the host clock works again", self._name)
        return self._warning

    def _wake(self) -> None:
        if not self._ownership.inherited:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._resume)

    def _resume(self) -> None:
        last_interruption(self._clock)  # Sets the timers again.
        self._renew()
