"""What the history says about an operator's actions.

Outages are in tests/tools/sim/test_downtime.py.
"""

from dataclasses import replace

import pytest

from coord.core.commands import AddAuditEntry, RaiseLevel
from coord.core.levels import DOWNTIME_LEVEL
from coord.core.planning.requests import failover
from coord.core.renewal_times import RenewalTimes
from coord.core.state import DRILL, DRILL_STARTED, Cause, FailoverMode
from tests.support.core.harness import Harness


class TimedHarness(Harness):
    def __init__(self, **spec):
        self.renewals = RenewalTimes()
        super().__init__()
        self.apply(RaiseLevel(level=DOWNTIME_LEVEL))
        self.create(**spec)
        self.join("a", drillable=True)
        self.run_planner()
        self.join("b")
        self.advance_ms(600, "ab")

    def apply(self, command):
        if hasattr(command, "at_ms"):
            command = replace(command, at_ms=self.view.wall_ms)
        events = super().apply(command)
        self.renewals.applied(self.state, command, events)
        return events

    @property
    def view(self):
        return replace(super().view, renewals=self.renewals)

    @property
    def last(self):
        return self.state.history[self.group][-1]


def test_a_manual_failover_includes_the_wait_for_the_operator():
    cluster = TimedHarness(failover=FailoverMode.MANUAL)
    cluster.advance_ms(9000, "b")
    cluster.apply(failover(cluster.view, cluster.group, 0, "b", now=False)[0])
    assert (cluster.last.cause, cluster.last.delay_ms) == (Cause.MANUAL, 9000)


def test_a_member_that_steps_down_has_not_lost_its_lease():
    cluster = TimedHarness()
    cluster.advance_ms(250)
    cluster.release("a")
    assert (cluster.last.cause, cluster.last.delay_ms) == (Cause.RELEASED, 0)


@pytest.mark.parametrize("actions", [[], [DRILL_STARTED], [DRILL_STARTED, DRILL]])
def test_only_a_running_drill_is_named(actions):
    cluster = TimedHarness()
    for action in actions:
        cluster.apply(
            AddAuditEntry(request_id=action, actor="ann", action=action, target=cluster.group)
        )
    cluster.advance_ms(1500, "b")
    running = actions == [DRILL_STARTED]
    assert cluster.last.cause == Cause.EXPIRED
    assert ("in a drill" in cluster.last.evidence, cluster.last.actor) == (running, "ann" * running)
