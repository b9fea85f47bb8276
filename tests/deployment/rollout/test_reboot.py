"""The order and the refusals of `coordctl reboot`, with a scripted cluster and scripted hosts."""

from contextlib import nullcontext
from itertools import count
from types import SimpleNamespace

import pytest

from coord.api.v1 import types_pb2
from coord.deployment.model import Host, Unit
from coord.deployment.remote.ssh import HostError
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout import gate, reboot
from coord.errors import Conflict, CoordError

STREAMING = types_pb2.REPLICATION_STATE_STREAMING
ROUTER = Unit("router", "db", (), group="db")


class Site:
    """Stands for the cluster, the console and the logins too. Each host has a node."""

    def __init__(self, size=3):
        self.names = [f"n{number}" for number in range(1, size + 1)]
        nodes = [{"name": name, "role": "follower"} for name in self.names]
        self.status = gate.Status(quorum=True, nodes=nodes)
        self.status.nodes[0].role = "leader"
        self.units = {name: [Unit("node", name, ())] for name in self.names}
        self.boot_ids = {name: name for name in self.names}
        self.facts = {name: {"active": {}, "enabled": {}, "host": {}} for name in self.names}
        self.silent, self.calls, self.stages = set(), [], {}
        self.at_reboot = self.at_switchover = lambda name: None
        self.cluster = self.console = self
        self.timeout_ms, self.directory = 60_000, None
        self.say = self.show_waiting = self.show_plan = self.disconnect = lambda *_, **__: None

    def add(self, name, owner, hosts=None, *, database=False, deployed=True):
        group = self.status.groups.add(name=name, slots=[{"owner": owner, "state": "serving"}])
        for host in hosts or self.names:
            member = group.members.add(id=host, state="live")
            member.replication.state = STREAMING * database
            if not database:
                member.ClearField("replication")
            unit = Unit("agent", name, (), name, host, "postgres" * database)
            self.units[host] += [unit] * deployed
        self.promote(group, owner)
        return group

    def promote(self, group, owner):
        group.slots[0].owner = owner
        for member in group.members:
            member.slots[:], member.slot_state = (
                ([0], "serving") if member.id == owner else ([], "")
            )

    def lose(self, name):
        self.silent.add(name)
        self.status.nodes[self.names.index(name)].role = "unreachable"
        for member in (m for group in self.status.groups for m in group.members if m.id == name):
            member.state = "lost"

    def run(self, *names):
        return reboot.Reboot(self, self, names, yes=True).run(dry_run=False)

    def load(self):
        hosts = (Host(name, name, tuple(units)) for name, units in self.units.items())
        return SimpleNamespace(hosts=tuple(hosts), config_path=None)

    def gate(self, factor):
        made = gate.HealthGate(self, self)
        made.client = lambda: self
        return made

    def violations(self, client):
        return []

    def successors(self, name):
        group = next(one for one in self.status.groups if one.name == name)
        able = [m for m in group.members if m.state == "live" and not (m.slots or m.ineligible)]
        if not able:
            raise Conflict("no standby is fit")
        return group, able

    def call(self, request, response_type):
        return self.status if response_type is gate.Status else self.successors(request.group)

    def switch_over(self, name, slot, *, to, reason):
        group, able = self.successors(name)
        self.promote(
            group, to or max(able, key=lambda one: (one.priority, one.id not in self.calls)).id
        )
        self.calls.append(f"{name} to {group.slots[0].owner}")
        self.at_switchover(name)

    def connect(self, host):
        if host.name in self.silent:
            raise HostError(f"{host.name}: no connection")

        def try_call(_, program, *words):
            if program == "systemctl":
                return 0, "active\n" * len(words[2:])
            self.calls.append(host.name)
            self.stages[host.name] = words[3:]
            self.boot_ids[host.name] += "+"
            for member in (m for g in self.status.groups for m in g.members if m.id == host.name):
                member.opened_at.seconds += 1
            self.at_reboot(host.name)
            raise HostError("the shutdown has ended the connection")

        return SimpleNamespace(
            host=host, lock=id, call=lambda *_: self.boot_ids[host.name], try_call=try_call
        )

    def survey(self, host):
        own = self.facts[host.name]
        facts = own | {
            "active": {unit.name: "active" for unit in host.units} | own["active"],
            "written": {unit.name: "files" for unit in host.units},
        }
        return Survey(facts, {u.name: [(u.group, u.member)] for u in host.units if u.member})


@pytest.fixture
def site(request, monkeypatch):
    site, clock = Site(getattr(request, "param", 3)), count().__next__
    config = SimpleNamespace(
        cluster=SimpleNamespace(id=""), timing=SimpleNamespace(timeout_factor=1)
    )
    for module in (gate, reboot):
        monkeypatch.setattr(module, "monotonic_s", clock)
        monkeypatch.setattr(module, "sleep", lambda _: None)
    monkeypatch.setattr(reboot, "load", lambda _: config)
    monkeypatch.setattr(reboot, "refuse_during_restore", lambda *_: None)
    monkeypatch.setattr(reboot, "take_survey", lambda _, host: site.survey(host))
    return site


def notes(result):
    return " ".join(note for host in result["hosts"] for note in host["notes"])


def assert_refused(site, cause, *names):
    with pytest.raises(HostError, match=f"(?s)nothing was changed.*{cause}"):
        site.run(*names)
    assert site.calls == []


def test_each_primary_moves_once_to_a_host_that_has_rebooted(site):
    site.add("db", "n1", database=True)
    site.add("web", "n3")
    assert notes(site.run()) == ""
    assert site.calls == ["n2", "web to n2", "n3", "db to n2", "n1"]


def test_a_higher_priority_counts_more_than_a_second_move(site):
    site.add("web", "n2").members[2].priority = 1
    site.add("job", "n3")
    site.run("n2", "n3")
    assert site.calls[:2] == ["web to n3", "n2"]


def test_units_stop_before_those_that_they_use(site):
    site.add("db", "n1", database=True)
    site.add("web", "n1")
    site.units["n2"].append(ROUTER)
    assert "no other host has coord-router@db" in notes(site.run("n2"))
    expected = ["coord-agent@web", "coord-router@db", "coord-agent@db", "coordd@n2"]
    assert [one.removesuffix(".service") for one in site.stages["n2"]] == expected


def test_a_member_without_an_agent_is_known_by_its_address_and_may_return_with_another_id(site):
    group = site.add("own", "n1", ["n1", "n2"], deployed=False)
    group.members[0].id, group.members[0].address = "pid-7", "10.0.0.1:80"
    site.promote(group, "pid-7")
    site.facts["n1"]["host"]["addresses"] = "10.0.0.1 fd00::1"
    site.at_reboot = lambda _: setattr(group.members[0], "id", "pid-8")
    site.run("n1")
    assert site.calls == ["own to n2", "n1"]


def test_the_next_host_waits_for_a_member_that_cannot_be_placed(site):
    group = site.add("own", "n1", ["n1", "n2"], deployed=False)
    group.members[1].id = "somewhere"
    site.at_reboot = lambda _: setattr(group.members[1], "state", "left")
    with pytest.raises(CoordError, match="only 1 of 2 members of own"):
        site.run()
    assert site.calls == ["n2"]


def test_the_next_host_waits_until_a_standby_is_promotable(site):
    group = site.add("db", "n1", database=True)
    site.at_reboot = lambda _: setattr(group.members[1], "ineligible", "not promotable")
    with pytest.raises(CoordError, match=r"(?s)only 2 of 3 members.*; coordctl reboot n1 n3$"):
        site.run()
    assert site.calls == ["n2"]


def test_a_lock_is_neither_moved_nor_awaited(site):
    (group := site.add("nightly", "n2", ["n2"], deployed=False)).lock = True
    site.at_reboot = lambda _: group.ClearField("members")
    assert notes(site.run()) == ""
    assert site.calls == ["n2", "n3", "n1"]


@pytest.mark.parametrize("paused", [False, True])
def test_several_slots_are_switched_over_only_if_they_do_not_move_by_themselves(site, paused):
    (group := site.add("shards", "n1")).slots.add()
    if paused:
        group.pause.SetInParent()
    assert ("is paused" in notes(site.run("n1"))) == paused
    assert site.calls == ["shards to n2"] * paused + ["n1"]


def test_downtime_that_no_repair_avoids_is_in_the_plan(site):
    site.add("single", "n1", ["n1"])
    site.add("pair", "n2", ["n1", "n2"], database=True)
    site.add("held", "n1", ["n1", "n2"]).members[1].drained = "disk"
    text = notes(site.run("n1"))
    assert "take over single, so it is down until the host is back" in text
    assert "take over held" in text
    assert "pair has no standby meanwhile" in text


def test_it_refuses_to_end_the_majority(site):
    site.lose("n3")
    assert_refused(site, "without n1 there would be no majority", "n1")
    assert_refused(site, "n3: no connection", "n3")


@pytest.mark.parametrize("name", ["n1", "n2"])
@pytest.mark.parametrize("state", ["lost", "left", "catching up"])
def test_it_refuses_to_take_a_databases_last_standby(site, name, state):
    member = site.add("db", "n1", database=True).members[2]
    if state == "catching up":
        member.replication.state = types_pb2.REPLICATION_STATE_CATCHING_UP
    else:
        member.state = state
    assert_refused(site, "db would have no standby, because db/n3", name)


def test_a_host_whose_member_is_broken_can_reboot(site):
    group = site.add("db", "n1", database=True)
    group.members[1].health = group.members[2].health = types_pb2.HEALTH_FAILED
    site.run("n3")
    assert site.calls == ["n3"]


def test_it_refuses_a_primary_whose_standby_cannot_take_over(site):
    site.add("web", "n1", ["n1", "n2"]).members[1].ineligible = "lag 995 > 10"
    assert_refused(site, "web cannot leave n1: no standby is fit")


def test_it_refuses_to_stop_the_last_router(site):
    for name in ("n1", "n2"):
        site.units[name].append(ROUTER)
    site.facts["n2"]["active"][ROUTER.name] = "failed"
    assert_refused(site, "n1 has the last coord-router@db", "n1")


def test_it_refuses_another_machine_and_a_unit_that_would_not_start(site):
    site.facts["n1"]["host"]["origin"] = '{"host": "n7"}'
    assert_refused(site, "n1 was not deployed as n1", "n1")
    site.facts["n2"]["enabled"]["coordd@n2.service"] = "disabled"
    assert_refused(site, "coordd@n2.service is disabled", "n2")
    site.boot_ids["n3"] = "n2"
    assert_refused(site, "n3 has the boot id of n2", "n3")


@pytest.mark.parametrize("site", [5], indirect=True)
def test_a_host_that_is_down_and_not_needed_is_left_out(site):
    site.add("db", "n1", database=True).warnings.append("n5 is lost")
    site.lose("n5")
    assert site.run()["lines"][0] == "warning: n5 does not answer, and is left out"
    assert site.calls == ["n2", "n3", "n4", "db to n2", "n1"]


@pytest.mark.parametrize("fails_back", [False, True])
def test_a_host_whose_primary_has_returned_reboots_only_with_failback(site, fails_back):
    group = site.add("web", "n1")
    group.spec.failback = types_pb2.FAILBACK_WHEN_HEALTHY * fails_back
    site.at_switchover = lambda _: site.promote(group, "n1")
    with nullcontext() if fails_back else pytest.raises(CoordError, match="on n1 again"):
        site.run("n1")
    assert ("n1" in site.calls) == fails_back


@pytest.mark.parametrize("answers", [False, True])
def test_only_a_new_boot_id_ends_the_wait(site, answers):
    site.at_reboot = (lambda name: site.boot_ids.update({name: name})) if answers else site.lose
    with pytest.raises(CoordError, match="n2 is not back after 60 s"):
        site.run()
    assert site.calls == ["n2"]


def test_the_workstation_reboots_last(site, monkeypatch, tmp_path):
    (tmp_path / "boot_id").write_text("n2\n")
    monkeypatch.setattr(reboot, "BOOT_ID", str(tmp_path / "boot_id"))
    assert site.run()["lines"][-1] == "n2 is rebooting. Afterwards, run: coordctl status"
    assert site.calls == ["n3", "n1", "n2"]


def test_an_interruption_names_the_state_and_the_remaining_hosts(site):
    def interrupt(name):
        if name == "n3":
            raise KeyboardInterrupt

    site.at_reboot = interrupt
    with pytest.raises(KeyboardInterrupt) as raised:
        site.run()
    assert raised.value.__notes__ == [
        "Rebooted: n2. n3 was told to reboot, and then starts its services by itself. "
        "This command has drained nothing; coordctl reboot n1"
    ]
