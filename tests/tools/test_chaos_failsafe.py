"""The expectations of the failsafe faults notice a primary that does the wrong thing."""

import time

import pytest

from tools.chaos.checker import ProgramRun, Stall, longest_stall_ms
from tools.chaos.failsafe_faults import Subject, Trial
from tools.chaos.failsafe_groups import Gateways

BEFORE = ProgramRun("a", 1, 0, 1)


class Recorded(Gateways):
    """`BEFORE` has ended, unless it is the run that is `running`."""

    lease_s = 0.05

    def __init__(self, running):
        self.running = running

    def runs(self):
        now = [self.running._replace(to_ns=time.monotonic_ns())] if self.running else []
        return [BEFORE, *now]


@pytest.mark.parametrize(
    ("running", "continued"),
    [(BEFORE, True), (None, False), (ProgramRun("a", 2, 5, 6), False)],
)
async def test_a_primary_either_continues_or_stops(running, continued):
    subjects = [Subject(Recorded(running), BEFORE, "b")]
    continuing, stopping = Trial(None, subjects), Trial(None, subjects)
    await continuing.expect_same_primary()
    await stopping.expect_stop()
    assert (not continuing.missed, bool(stopping.missed)) == (continued, continued)


def test_the_longest_stall_ignores_those_before_the_fault():
    stalls = [Stall(5, 900.0), Stall(15, 700.0), Stall(20, 30.0)]
    assert longest_stall_ms(stalls, since_ns=10) == 700
    assert longest_stall_ms(stalls, since_ns=30) == 0
