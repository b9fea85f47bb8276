"""Decides which failed runs of a check are skipped, because the agent could not make them."""

import errno
import logging
import os
from typing import Final

from coord.core.warnings import MemberCode, StatusWarning

log = logging.getLogger("coord.agent")

EXCUSED_S: Final = 20.0
"""How long a lack of tasks or memory excuses a program. It shares the agent's limits, so it may be
the cause, which then only its restart removes."""
FIRST_RUN_S: Final = 1.0
"""At most this much counts for the first run in a shortage, whose beginning is unknown."""
DRIVER_BLOCKED: Final = "the driver is blocked"
_AGENTS_OWN: Final = (DRIVER_BLOCKED, os.strerror(errno.EMFILE))
"""How the causes end that cannot be the program's fault, and so excuse it for any time."""


class SkipRule:
    """For one check, and one start of the program."""

    def __init__(self, name: str, now_s: float) -> None:
        self.warning: StatusWarning | None = None
        """Set exactly if the last run was skipped."""
        self._name = name
        self._ran_s = now_s
        """When the last run ended."""
        self._was_short = False
        """The last run met a shortage that the program may have caused."""
        self._short_s = 0.0
        """The time in such shortages since the check last passed."""

    def skips(self, now_s: float, *, passed: bool, shortage: str) -> bool:
        """Call it after each run. `shortage` may explain a failure; empty if nothing does."""
        gap_s, self._ran_s = now_s - self._ran_s, now_s
        is_short = bool(shortage) and not shortage.endswith(_AGENTS_OWN)
        if passed:
            self._short_s = 0
        elif is_short:
            self._short_s += gap_s if self._was_short else min(gap_s, FIRST_RUN_S)
        self._was_short = is_short
        if not shortage or (is_short and self._short_s >= EXCUSED_S):
            self.warning = None
        elif self.warning is None:
            why = f": check '{self._name}' does not count while the agent cannot run it: {shortage}"
            self.warning = MemberCode.CHECK_SKIPPED("a health check is skipped", why)
            log.warning("%s", self.warning)
        return self.warning is not None
