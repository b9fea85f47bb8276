"""Parsing PostgreSQL's timeline histories and pg_control."""

import struct

import pytest

from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.timeline import lsn, read_control

BRANCHES = (
    "1\t0/5000000\tno recovery target specified\n\n2\t0/7000100\tno recovery target specified\n"
)


def diverged(timeline, position, of_primary, branches):
    earlier = [line for line in branches.splitlines() if line.strip()][: timeline - 1]
    own = History.postgres(timeline, position, "\n".join(earlier))
    return not History.postgres(of_primary, lsn("FF/0"), branches).contains(own)


def test_a_copy_has_diverged_if_it_passed_the_fork_point() -> None:
    at = lsn("0/5000000")
    assert not diverged(1, at, 3, BRANCHES)
    assert diverged(1, at + 1, 3, BRANCHES)
    assert not diverged(2, lsn("0/7000000"), 3, BRANCHES)
    assert not diverged(3, lsn("F/0"), 3, BRANCHES)
    assert diverged(4, lsn("F/0"), 3, BRANCHES), "a timeline unknown to the primary"


def test_pg_control_gives_the_system_identifier() -> None:
    stored = struct.pack("=QIIi4xqQQI", 7_300_000_000_000_000_001, 1300, 1, 6, 0, 40, 8, 3)
    control = read_control(stored.ljust(8192, b"\0"))
    assert (control.data, control.timeline, control.checkpoint) == ("7300000000000000001", 3, 40)
    assert control.redo == 8
    with pytest.raises(ValueError, match="truncated"):
        read_control(b"")


@pytest.mark.parametrize("state", range(7))
def test_a_primary_and_a_standby_are_both_shut_down_after_their_checkpoint(state):
    control = read_control(struct.pack("=QIIi4xqQQI", 7, 1300, 1, state, 0, 40, 8, 3))
    assert control.is_shut_down == (state in (1, 2))
    assert control.clean == (state == 1)
