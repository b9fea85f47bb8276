"""tests/databases/test_lost_hosts.py has real connections."""

import pytest

from coord.router.connections import Connection
from coord.router.lost_callers import is_lost


@pytest.mark.parametrize(
    ("timer", "ages", "lost"),
    [
        ("on,15sec,7", "lastsnd:9000 lastrcv:36000 lastack:36000", True),
        ("on,15sec,7", "lastsnd:4000 lastrcv:31000 lastack:31000", False),
        ("on,200ms,0", "lastrcv:90000 lastack:90000", False),
        ("on,1min,3", "lastsnd:40001 lastrcv:90000 lastack:40000", False),
        ("persist,1min,0", "lastsnd:90000 lastrcv:90000 lastack:40000", False),
        ("persist,1min,3", "lastsnd:90000 lastrcv:90000 lastack:40000", True),
    ],
)
def test_a_caller_is_lost_only_if_its_host_ignores_packets(timer, ages, lost):
    line = f"0 80 192.0.2.1:6432 192.0.2.9:40000 timer:({timer}) cubic {ages}"
    caller = Connection.parse(line)
    assert (caller.peer, is_lost(caller)) == ("192.0.2.9:40000", lost)
