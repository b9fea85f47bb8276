"""Lengthens the agent's own timeouts, and the defaults of agent.toml, in a cluster of slow hosts.

The nodes report `Timing.timeout_factor`. All members of an agent belong to one cluster, so the
process has one factor. No lease and no kill deadline depends on it.
"""

import logging

log = logging.getLogger("coord.agent")

HUNG_S = 50.0
"""How long a program may take to answer a check whose timeout is not set."""
PAUSE_PER_SECOND = 10

_factor = 1.0


class DefaultMs(int):
    """A timeout that agent.toml does not set."""


def set_factor(factor: float) -> None:
    global _factor
    if factor != _factor:
        log.info("default timeouts are multiplied by %g, because of the nodes' timing", factor)
        _factor = factor


def scaled(duration: float) -> float:
    return duration * _factor


def paced(interval_s: float, took_s: float) -> float:
    """The pause after a periodic job. On slow hosts, monitoring must not take all CPU time."""
    return min(scaled(interval_s), max(interval_s, PAUSE_PER_SECOND * took_s))


def effective_ms(setting_ms: int) -> int:
    return round(scaled(setting_ms)) if isinstance(setting_ms, DefaultMs) else setting_ms
