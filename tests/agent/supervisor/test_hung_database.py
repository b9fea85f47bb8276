"""The supervisor's rule for a database that does not answer."""

import pytest

from coord.agent.supervisor.actions import AgentGrant, ReportHealth, Start, StepDown, Stop
from coord.agent.supervisor.machine import OFFER_MS, Hang, Supervisor
from coord.agent.supervisor.settings import CheckRule, Rules

GRANT = AgentGrant(0, 1)
REASON = "check 'db' failed 1 times: no answer"


@pytest.fixture
def primary():
    supervisor = Supervisor(Rules(has_data=True, restarts=0, checks={"db": CheckRule(fall=1)}))
    supervisor.joined(0)
    supervisor.renewed(0, left_ms=60_000, lease_ms=60_000)
    supervisor.promoted(0, GRANT)
    become_ready(supervisor, 0)
    return supervisor


def become_ready(supervisor, now):
    actions = supervisor.started(now) + supervisor.checked(now, "db", True)
    assert supervisor.serves(now)
    return actions


def fail(supervisor, hang):
    actions = supervisor.checked(0, "db", False, "no answer", hang)
    return [one for one in actions if isinstance(one, Stop | StepDown | ReportHealth)]


def test_it_keeps_its_slot_however_often_it_hangs(primary):
    for _ in range(5):
        assert fail(primary, Hang.KEEP_SLOT) == [Stop(REASON, kill=True)]
        assert primary.exited(0, "killed") == [Start(GRANT)]
        become_ready(primary, 0)


def test_it_restarts_in_place_if_no_standby_takes_the_offer(primary):
    assert fail(primary, Hang.OFFER_SLOT) == [Stop(REASON, kill=True), ReportHealth(False, REASON)]
    assert primary.exited(0, "killed") == []
    assert primary.tick(primary.wake_at(0)) == [Start(GRANT)]
    assert become_ready(primary, OFFER_MS) == [ReportHealth(True)]


@pytest.mark.parametrize("hang", Hang)
def test_it_is_left_alone_until_a_pause_ends(primary, hang):
    primary.set_paused(0, True)
    assert fail(primary, hang) + fail(primary, hang) == []
    primary.set_paused(0, False)
    assert Stop(REASON, kill=True) in fail(primary, hang)


def test_a_server_that_answers_with_an_error_is_stopped_cleanly(primary):
    assert Stop(REASON, kill=False) in fail(primary, None)
