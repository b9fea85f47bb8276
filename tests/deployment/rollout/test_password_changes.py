"""A change of a password, however it is interrupted, with a scripted server and scripted hosts."""

import shutil
from functools import cache
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.site import CliConsole
from coord.deployment.loading.directory import load
from coord.deployment.model import File, Host, Unit
from coord.deployment.planning.plan import HostPlan, UnitAction, UnitStep
from coord.deployment.remote.ssh import HostError
from coord.deployment.rollout import agents_password, databases, gate, password_changes, steps
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.stages.tasks import TaskRunner
from coord.errors import CoordError
from tests.support.directories import coordctl

pytestmark = pytest.mark.slow


class Shop:
    """The operation with the number `fails_at` takes effect, and then reports an error."""

    def __init__(self, directory, kind, monkeypatch):
        self.directory, self.console = directory, CliConsole(None)
        self.statements, self.fails_at = [], 0
        self.load = cache(lambda: load(directory))
        server = SimpleNamespace(kind=kind, name="db", execute=self.execute)
        for module in (databases, password_changes):
            monkeypatch.setattr(module, "open_database", lambda *_: server)
        for module in (databases, agents_password):
            monkeypatch.setattr(module, "deploy_hosts", lambda *_, **__: self.deploy())
        monkeypatch.setattr(databases, "plan_hosts", lambda *_: ({}, []))
        monkeypatch.setattr(agents_password.PasswordChange, "_survey", lambda _: [])
        monkeypatch.setattr(databases, "_lost_hosts", lambda _: databases.LostHosts())
        monkeypatch.setattr(databases, "refuse_to_undo", Mock())
        self.gate = Mock(return_value=Mock(wait=lambda *_, **__: self.operate()))

    def operate(self):
        self.fails_at -= 1
        if not self.fails_at:
            raise HostError("lost", next="coordctl deploy")

    def execute(self, sql):
        self.statements.append(sql)
        self.operate()

    def deploy(self):
        changes = password_changes.PasswordChanges(self.load(), reaches_all_hosts=True)
        self.operate()
        changes.end(self)

    def file(self, name):
        return self.directory / "services/db" / name

    def change(self, name):
        is_own = name == "password"
        change = agents_password.change_agents_password
        return (change if is_own else databases.change_application_password)(self, "db")


@pytest.fixture(scope="module", params=["postgres --router 6432 --pool-transactions", "mariadb"])
def template(request, tmp_path_factory):
    parent = tmp_path_factory.mktemp("template")
    coordctl(parent, "init shop 10.0.0.1")
    coordctl(parent / "shop", f"service add db --database {request.param}")
    return parent / "shop", request.param.split()[0]


@pytest.fixture
def shop(template, tmp_path, monkeypatch):
    return Shop(shutil.copytree(template[0], tmp_path / "shop"), template[1], monkeypatch)


@pytest.mark.parametrize("name", ["app-password", "password"])
@pytest.mark.parametrize("step", [1, 2, 3])
def test_the_command_that_an_error_names_finishes_with_the_same_password(shop, name, step):
    old, shop.fails_at = shop.file(name).read_text(), step
    with pytest.raises(CoordError) as stopped:
        shop.change(name)
    assert stopped.value.facts["next"].startswith("coordctl service password db a")
    chosen = [path.read_text() for path in shop.file("").glob(f".*g-{name}")]
    chosen += [path.read_text() for path in shop.file("").glob(f".new-{name}")]
    if step <= 2:  # The server may lack it.
        assert shop.file(name).read_text() == old
    assert shop.change(name) == (not chosen)
    (new,) = shop.file(name).read_text().split()
    assert new not in old
    assert chosen in ([], [new])
    assert not [*shop.file("").glob(".*password")]
    if name == "app-password" and shop.file("users.txt").exists():
        assert shop.file("users.txt").read_text().split('"')[3] in shop.statements[-1]
    elif name == "app-password":
        assert shop.statements[-1].endswith(f"IDENTIFIED BY '{new}'")


def test_a_deployment_ends_a_change_so_that_the_next_sets_another_password(shop):
    shop.fails_at = 3
    with pytest.raises(CoordError):
        shop.change("app-password")
    leaked = shop.file("app-password").read_text()
    shop.deploy()
    assert " OR " not in shop.statements[-1]
    assert shop.change("app-password")
    assert shop.file("app-password").read_text() != leaked


@pytest.mark.parametrize("name", ["app-password", "password"])
def test_the_record_that_an_earlier_release_has_left_keeps_no_password(shop, name):
    leaked = shop.file(name).read_text().strip()
    shop.file(f".new-{name}").write_text(leaked)
    shop.deploy()
    assert shop.statements == []
    shop.file(f".new-{name}").write_text(leaked)
    assert shop.change(name)
    assert leaked not in shop.file(name).read_text()


class Programs:
    """`api` and `web` run on a and b. Once one member restarts, all with the old password fail,
    unless the test is one that `switches` them over."""

    def __init__(self, *, idle_standbys, resumed, broken="", switches=False, file="db.env"):
        self.switches, self.file = switches, file
        self.status = gate.Status(quorum=True)
        self.members, self.restarted, self.broken = {}, [], broken
        for name in ("api", "web"):
            group = self.status.groups.add(name=name, slots=[{"owner": "a", "state": "serving"}])
            for host, slots in (("a", [0]), ("b", [])):
                self.members[name, host] = group.members.add(id=host, state="live", slots=slots)
        self.hosts = [self.host(name, idle_standbys, resumed) for name in "ab"]

    def call(self, request, response_type):
        if response_type is gate.Status:
            return self.status
        moves = self.switches and self.members[request.group, request.members[0]].slots
        return admin_pb2.RestartGroupResponse(steps=[{"method": "switchover"}] * bool(moves))

    def switch_over(self, group, slot):
        self.restarted.append((group, "switchover"))
        self.members[group, "b"].slots.append(self.members[group, "a"].slots.pop())

    def host(self, name, idle_standbys, resumed):
        def call(function, *words, payload=None):
            if "restart" in words:
                self.restarted.append((words[-1].split("@")[1].removesuffix(".service"), name))
                for key, member in self.members.items():
                    works = self.switches or (key in self.restarted and key[0] != self.broken)
                    member.health = 0 if works else types_pb2.HEALTH_FAILED

        plan = HostPlan(Host(name, name, ()))
        for group in ("api", "web"):
            file = File(f"/etc/coord-{group}/databases/{self.file}", b"new")
            unit = Unit("agent", group, (file,), group, name, idle_standbys=idle_standbys)
            step = UnitStep(
                unit, True, UnitAction.NONE, [(group, name)], UnitAction.RESTART, [file]
            )
            if resumed:
                step.pending, step.write, step.unfinished = UnitAction.RESTART, [], {file.path}
            plan.steps.append(step)
        connection = SimpleNamespace(call=call, try_call=lambda *_: (0, ""), is_open=True)
        return HostChanges(connection, plan, None, {})

    def deploy(self):
        cluster, console = SimpleNamespace(timeout_ms=60_000, compare_settings=list), Mock()
        cluster.switch_over = self.switch_over
        health = gate.HealthGate(cluster, console)
        health.client = lambda: self
        health.begin(self.members)
        steps.Rollout(TaskRunner(console, self.hosts, health), cluster, ["db"], yes=True).run({})


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(gate, "monotonic_s", count().__next__)
    monkeypatch.setattr(gate, "sleep", lambda _: None)


@pytest.mark.parametrize("resumed", [False, True])
@pytest.mark.parametrize("idle_standbys", [False, True])
@pytest.mark.parametrize("file", ["db.env", "db.local.env"])
def test_no_service_is_awaited_before_it_has_the_password(clock, file, idle_standbys, resumed):
    programs = Programs(idle_standbys=idle_standbys, resumed=resumed, file=file)
    programs.deploy()
    assert sorted(programs.restarted) == sorted(programs.members)
    assert programs.restarted[0][1] == "b"


def test_all_services_switch_over_before_a_former_primary_restarts(clock):
    programs = Programs(idle_standbys=True, resumed=False, switches=True)
    programs.deploy()
    assert [what for _, what in programs.restarted] == ["b", "b", *["switchover"] * 2, "a", "a"]


def test_a_service_that_fails_keeps_no_other_from_its_password(clock):
    programs = Programs(idle_standbys=True, resumed=False, broken="api")
    with pytest.raises(gate.NotHealthy, match="api/a is unhealthy"):
        programs.deploy()
    assert {("web", "a"), ("web", "b")} <= set(programs.restarted)
