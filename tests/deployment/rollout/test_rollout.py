"""The order of a deployment's steps, with a scripted cluster and hosts that only keep a list."""

import json
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import click
import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.site import CliConsole
from coord.deployment.model import File, Host, Unit
from coord.deployment.planning.plan import HostPlan, UnitAction, UnitStep
from coord.deployment.rollout import gate, steps
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.stages.tasks import TaskRunner
from coord.errors import PermissionDenied

FILE = File("/etc/coord/agents/job.toml", b"new")


class Site:
    """The group `job` has the primary `a` and the standbys `b` and `c`, each on its own host."""

    def __init__(self):
        self.status = gate.Status(quorum=True, nodes=[{"name": "n1", "role": "leader"}])
        self.group = self.status.groups.add(name="job", slots=[{"owner": "a", "state": "serving"}])
        self.members = {
            name: self.group.members.add(id=name, state="live", restart_pending=False)
            for name in "abc"
        }
        self.members["a"].slots.append(0)
        self.calls, self.breaks_at = [], ""
        self.cluster = SimpleNamespace(timeout_ms=60_000, compare_settings=list)
        self.console = CliConsole(None)
        self.gate = gate.HealthGate(self.cluster, self.console)
        self.gate.client = lambda: self

    def call(self, request, response_type):
        return self.status if response_type is gate.Status else admin_pb2.RestartGroupResponse()

    def host(self, name, action):
        def call(function, *words, payload=None):
            verb = next((word for word in words if word in ("reload", "restart")), "")
            if verb := "write" if function == "place" else verb:
                self.calls.append(f"{name} {verb}")
                if verb == self.breaks_at:
                    self.members[name].health = types_pb2.HEALTH_FAILED

        unit = Unit("agent", "job", (FILE,), group="job", member=name)
        step = UnitStep(unit, True, UnitAction.NONE, [("job", name)], action, [FILE])
        connection = SimpleNamespace(call=call, try_call=lambda *_: (0, ""), is_open=True)
        return HostChanges(connection, HostPlan(Host(name, name, (unit,)), steps=[step]), None, {})

    def deploy(self, action, names="abc"):
        hosts = [self.host(name, action) for name in names]
        with click.Context(click.Command("deploy")):
            steps.Rollout(TaskRunner(self.console, hosts, self.gate), self.cluster, yes=False).run()


class SdkSite(Site):
    """The programs are the members. The session of one that has ended stays live."""

    def __init__(self):
        super().__init__()
        self.exits, self.new = dict.fromkeys("abc", 0), set()
        self.cluster.switch_over = lambda *_: self.promote("b")

    def promote(self, name):
        self.calls.append(f"{name} promote")
        self.members[name].slots.append(self.members[self.group.slots[0].owner].slots.pop())
        self.group.slots[0].owner = name
        self.exits[name] += self.breaks_at == "work"

    def host(self, name, action):
        def call(function, *words, payload=None):
            if function in ("place", "restore"):
                (self.new.add if function == "place" else self.new.remove)(name)
            elif "restart" in words:
                self.calls.append(f"{name} restart")
                fault = self.breaks_at if name in self.new else ""
                self.members[name].opened_at.seconds += fault != "join"
                self.exits[name] = int(fault == "start")

        def status(*_):
            return 0, json.dumps({"members": [{"exits": self.exits[name]}]})

        plan = super().host(name, action).plan
        plan.steps[0].unit = replace(plan.steps[0].unit, sdk=True, idle_standbys=True)
        connection = SimpleNamespace(call=call, try_call=status, is_open=True)
        return HostChanges(connection, plan, None, {})


@pytest.fixture
def sdk_site(site):
    return SdkSite()


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setattr(gate, "monotonic_s", count().__next__)
    monkeypatch.setattr(gate, "sleep", lambda _: None)
    return Site()


def test_a_bad_change_stops_although_the_cluster_did_not_answer_at_the_start(site):
    site.breaks_at = "reload"
    with pytest.raises(gate.NotHealthy, match="job/b is unhealthy"):
        site.deploy(UnitAction.RELOAD)
    assert site.calls == ["b write", "b reload"]


def test_files_that_come_with_a_drop_in_are_not_reloaded_and_reach_one_host_at_a_time(site):
    site.breaks_at = "restart"
    with pytest.raises(gate.NotHealthy, match="job/b is unhealthy"):
        site.deploy(UnitAction.RESTART)
    assert site.calls == ["b write", "b restart"]


def test_a_paused_groups_failing_primary_is_not_restarted_without_consent(site, monkeypatch):
    monkeypatch.setattr(click, "confirm", lambda *_, **__: False)
    site.group.pause.reason = "maintenance"
    site.members["a"].health = types_pb2.HEALTH_FAILED
    with pytest.raises(click.exceptions.Exit):
        site.deploy(UnitAction.RESTART)
    assert site.calls == []


def test_a_vacant_slot_stops_a_deployment_unless_the_group_is_paused(site):
    site.group.slots[0].owner = ""
    del site.members["a"].slots[:]
    with pytest.raises(gate.NotHealthy, match="no primary serves"):
        site.deploy(UnitAction.RELOAD)
    site.group.pause.reason = "maintenance"
    site.deploy(UnitAction.RELOAD)


def test_the_gate_waits_until_a_primary_is_known_after_an_outage(site, monkeypatch):
    site.group.condition, site.group.summary = "unknown", "no heartbeat of a"
    monkeypatch.setattr(gate, "sleep", lambda _: site.group.ClearField("condition"))
    site.gate.begin([("job", "a")])
    assert site.gate.groups == {"job": 1}
    site.group.condition = "unknown"
    with pytest.raises(gate.NotHealthy, match="job: no heartbeat of a"):
        site.gate.wait(hopeless=lambda: True)


def test_the_gate_opens_after_the_number_of_slots_is_lowered(site):
    site.group.slots.add(owner="b", state="serving")
    site.gate.begin([("job", "a")])
    del site.group.slots[1]
    site.gate.wait()


def test_nodes_that_refuse_this_machine_can_still_get_the_rule_that_admits_it(site):
    def refuse(*_):
        raise PermissionDenied("no rule")

    site.call = refuse
    site.gate.begin([])
    assert site.gate.why_unknown == "no rule"


def test_an_observer_that_is_down_does_not_prevent_the_restart_of_a_voter(site):
    for name in ("n2", "n3"):
        site.status.nodes.add(name=name, role="follower")
    far = site.status.nodes.add(name="far", role="unreachable", observer=True)
    site.gate.look()
    assert site.gate.why_needed("n1") == ""
    far.observer = False
    assert "no majority" in site.gate.why_needed("n1")


def test_programs_with_an_sdk_restart_as_standbys(sdk_site):
    sdk_site.deploy(UnitAction.RESTART)
    assert sdk_site.calls == ["b restart", "c restart", "b promote", "a restart"]


@pytest.mark.parametrize("fault", ["start", "join", "work"])
def test_a_broken_program_is_taken_back_although_its_session_is_live(sdk_site, fault):
    sdk_site.breaks_at = fault
    with pytest.raises(gate.NotHealthy, match="previous files are back"):
        sdk_site.deploy(UnitAction.RESTART)
    assert not sdk_site.new
    assert "a restart" not in sdk_site.calls
    assert ("b promote" in sdk_site.calls) == (fault == "work")


def test_programs_that_keep_ending_can_be_repaired(sdk_site):
    sdk_site.exits = dict.fromkeys("abc", 3)
    sdk_site.deploy(UnitAction.RESTART)
    assert sdk_site.new == set("abc")


def test_a_program_whose_standbys_are_drained_restarts_only_with_consent(sdk_site, monkeypatch):
    monkeypatch.setattr(click, "confirm", lambda *_, **__: False)
    sdk_site.members["b"].drained = sdk_site.members["c"].drained = "maintenance"
    with pytest.raises(click.exceptions.Exit):
        sdk_site.deploy(UnitAction.RESTART)
    assert sdk_site.new == set("bc")


def test_a_restart_that_an_interrupted_run_has_begun_is_waited_for(site):
    restart = site.group.appointments.add(act="restart", begun=True)
    with pytest.raises(gate.NotHealthy, match="still being restarted"):
        site.deploy(UnitAction.RECONFIGURE)
    restart.begun = False
    site.deploy(UnitAction.RECONFIGURE)


def test_in_failsafe_mode_a_primary_restarts_only_if_a_member_has_registered(sdk_site):
    sdk_site.group.spec.failsafe.seconds = 600
    with pytest.raises(gate.NotHealthy, match="none would become primary"):
        sdk_site.deploy(UnitAction.RESTART)
    assert "a restart" not in sdk_site.calls
    sdk_site.group.failsafe.successors.add(member="b", state="reachable")
    sdk_site.deploy(UnitAction.RESTART)
    assert "a restart" in sdk_site.calls
