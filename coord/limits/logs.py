"""Rate limiting for log lines that a client can trigger."""

import logging
from collections.abc import Mapping
from typing import Final

from coord.interfaces import Clock
from coord.system import SystemClock

INTERVAL_S: Final = 10.0


class RateLimitedLog:
    """Writes each message at most once per interval, with the number of lines suppressed before it.

    Messages must be constants. Anything that varies goes into `extra`.
    """

    def __init__(self, logger: logging.Logger, clock: Clock | None = None) -> None:
        self._logger = logger
        self._clock = clock or SystemClock()
        self._written_s: dict[str, float] = {}
        self._suppressed: dict[str, int] = {}

    def warning(self, message: str, extra: Mapping[str, object] | None = None) -> None:
        if (fields := self._admit(message, extra)) is not None:
            self._logger.warning(message, extra=fields)

    def exception(self, message: str, extra: Mapping[str, object] | None = None) -> bool:
        """Logs the current exception with its traceback. Returns False if it was suppressed."""
        if (fields := self._admit(message, extra)) is not None:
            self._logger.exception(message, extra=fields)
        return fields is not None

    def _admit(self, message: str, extra: Mapping[str, object] | None) -> dict[str, object] | None:
        now_s = self._clock.engine_s()
        if message in self._written_s and now_s - self._written_s[message] < INTERVAL_S:
            self._suppressed[message] = self._suppressed.get(message, 0) + 1
            return None
        self._written_s[message] = now_s
        fields = dict(extra or {})
        if suppressed := self._suppressed.pop(message, 0):
            fields["suppressed"] = suppressed
        return fields
