"""Lengthens a process's own timeouts and polling intervals in a cluster of slow hosts.

Hosts that answer slowly also have no CPU time for frequent polls, and a poll that comes less often
needs more patience from whatever judges its results. So one factor, `Timing.timeout_factor`,
multiplies all three. A node has it from its configuration, and agents and routers from the nodes.
It stays 1 in an application that uses the SDK. No lease and no kill deadline depends on it.
"""

import logging
from typing import TypeVar

log = logging.getLogger("coord")

Duration = TypeVar("Duration", int, float)

_factor = 1.0


class DefaultMs(int):
    """A timeout that the user has not set."""


def set_factor(factor: float) -> None:
    global _factor
    if factor != _factor:
        log.info("default timeouts are multiplied by %g, because of the nodes' timing", factor)
        _factor = factor


def scaled(duration: Duration) -> Duration:
    if isinstance(duration, float):
        return duration * _factor  # type: ignore[return-value]
    return round(duration * _factor)


def effective_ms(setting_ms: int) -> int:
    return scaled(setting_ms) if isinstance(setting_ms, DefaultMs) else setting_ms
