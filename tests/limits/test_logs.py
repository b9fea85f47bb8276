import logging

from coord.limits.logs import INTERVAL_S, RateLimitedLog
from tests.support.clocks import Clock


def test_repeated_lines_are_counted_instead_of_written(caplog):
    clock = Clock()
    log = RateLimitedLog(logging.getLogger("test"), clock)
    for _ in range(100):
        log.warning("refused", {"peer": "a"})
    log.warning("other")
    clock.now_s += INTERVAL_S
    log.warning("refused")
    written = [(one.message, getattr(one, "suppressed", 0)) for one in caplog.records]
    assert written == [("refused", 0), ("other", 0), ("refused", 99)]
