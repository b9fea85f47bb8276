"""What the directory keeps of a host that has left, and when a host may not leave."""

import json
import shutil
import tomllib
from dataclasses import replace as with_fields
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from coord.config import load as load_config
from coord.core.nodes import Node, NodeRole, Roster
from coord.deployment.directory import identities
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.editing.host_removal import data_folders, remove_host_files
from coord.deployment.editing.service_removal import remove_service
from coord.deployment.loading.directory import load
from coord.deployment.planning.plan import HostPlan, UnitAction, UnitStep
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout import lost_hosts
from coord.deployment.rollout.agents_password import lock_out
from coord.deployment.rollout.gate import HealthGate, Status
from coord.deployment.rollout.host_removal import HostRemoval
from coord.deployment.rollout.lost_hosts import find_rebuilt
from coord.deployment.rollout.session import _replace_revoked
from coord.deployment.rollout.strays import left_rules, misplaced_members
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow


def rule(name, group="db"):
    return f'\n[[access]]\nname = "{name}"\nrole = "member"\ngroups = ["{group}"]\n'


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    parent = tmp_path_factory.mktemp("template")
    coordctl(parent, "init shop 10.0.0.1 10.0.0.2 10.0.0.3")
    coordctl(parent / "shop", "service add db --database mariadb --router 3307")
    return parent / "shop"


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


def append(shop, text):
    with (shop / "cluster.toml").open("a") as file:
        file.write(text)


def rules(shop):
    rules = load_config(shop / "cluster.toml").security.access
    return {one.name for one in rules} - {"admin", "dashboard-token"}


def remove(shop, name):
    with all_or_nothing() as edits:
        return remove_host_files(edits, load(shop), name)


def replace(shop, name):
    with all_or_nothing() as edits:
        own = [one for one in identities.in_use(shop) if one.host == name]
        return identities.replace_identities(edits, shop, own)


def gate_with(*members, nodes="follower follower follower", owner="n1"):
    gate = HealthGate(SimpleNamespace(timeout_ms=1), None)
    gate.status = Status(
        nodes=[{"name": f"n{n}", "role": role} for n, role in enumerate(nodes.split(), 1)],
        groups=[{"name": "db", "slots": [{"owner": owner}], "members": members}],
    )
    return gate


def test_a_removed_host_is_named_nowhere_and_members_by_hand_keep_their_rules(shop):
    append(shop, rule("db@laptop") + rule("other@n3", "other"))
    kept = remove(shop, "n3")
    assert [host.name for host in load(shop).hosts] == ["n1", "n2"]
    assert rules(shop) == {"db@n1", "db@n2", "db@laptop", "other@n3"}
    files = [path for path in shop.glob("services/**/*") if path.is_file()]
    assert not [path for path in files if "10.0.0.3" in path.read_text()]
    assert not [*shop.glob("certs/*n3*")]
    assert (kept / "services/db/hosts/n3/agent.toml").exists()


def test_the_endpoints_of_a_removed_node_give_way_to_those_of_a_later_one(shop):
    file = shop / "services/db/hosts/n1/agent.toml"
    edit(file, '"10.0.0.1:7101", "10.0.0.2:7101", ', "")
    remove(shop, "n3")
    endpoints = tomllib.loads(file.read_text())["member"]["endpoints"]
    assert endpoints == ["10.0.0.1:7101", "10.0.0.2:7101"]


def test_each_machine_of_a_host_has_a_name_of_its_own(shop):
    seen = rules(shop)
    for _ in range(2):
        assert replace(shop, "n3") == []
        (new,) = rules(shop) - {"db@n1", "db@n2"}
        assert new not in seen
        seen.add(new)
        files = load(shop).hosts[2].units[1].files
        (sent,) = (one for one in files if one.path.endswith("member.crt"))
        assert sent.source.name == f"{new}.crt"
    remove_service(shop, "db")
    coordctl(shop, "service add db --database mariadb")
    assert "db@n3" not in rules(shop)
    assert identities.reused(shop) == []


def test_a_revoked_name_is_not_exported(shop):
    replace(shop, "n3")
    (new,) = rules(shop) - {"db@n1", "db@n2"}
    edit(shop / "cluster.toml", new, "db@n3")
    coordctl(shop, "certs issue db@n3 --client")
    assert "revoked.txt" in coordctl(shop, "deploy --export ../files", 2)


def test_without_the_key_of_the_ca_a_host_keeps_its_name_with_a_warning(shop):
    (shop / "certs/ca.key").unlink()
    (note,) = replace(shop, "n3")
    assert "can still join db as db@n3" in note
    assert "db@n3" in rules(shop)
    load(shop)


def test_deploy_names_the_rules_that_no_host_uses(shop):
    def named(*live):
        gate = gate_with(*({"id": one, "state": "live"} for one in live))
        config = load_config(shop / "cluster.toml")
        return [note.split()[3] for note in left_rules(load(shop), config, {}, gate)]

    append(shop, rule("db@laptop") + rule("other@n3", "other"))
    assert named("laptop") == []
    edit(shop / "deploy.toml", ', "n3"]', "]")
    assert named("laptop") == named("laptop", "n3") == ["db@n3"]
    append(shop, rule("db@n2@2"))
    coordctl(shop, "certs issue db@n2@2 --client")
    assert named("laptop") == ["db@n2", "db@n3"]


@pytest.mark.parametrize(
    ("address", "running", "action", "expected"),
    [
        ("10.0.0.3:3306", True, UnitAction.NONE, ""),
        ("10.0.0.9:3306", True, UnitAction.RESTART, ""),
        ("10.0.0.9:3306", True, UnitAction.NONE, "is at 10.0.0.9, not at 10.0.0.3"),
        ("10.0.0.3:3306", False, UnitAction.NONE, "does not run here"),
    ],
)
def test_deploy_reports_a_member_on_another_machine(template, address, running, action, expected):
    host = load(template).hosts[2]
    plan = HostPlan(host, steps=[UnitStep(one, running, action, [], action) for one in host.units])
    gate = gate_with({"id": "n3", "state": "live", "address": address})
    notes = list(misplaced_members(plan, gate))
    assert [expected in note for note in notes] == [True] * bool(expected)


def problems(shop, *, n2=None, n3="lost", **cluster):
    """Those of removing n3, which does not answer."""
    gate = gate_with(
        {"id": "n1", "state": "live", "slots": [0]},
        {"id": "n2", "state": "live", **(n2 or {"replication": {"lag_ms": 0}})},
        {"id": "n3", "state": n3},
        **{"nodes": "leader follower unreachable", **cluster},
    )
    removal = HostRemoval(Mock(directory=shop, load=lambda: load(shop)), "n3", {})
    return " ".join((*removal._lasting_problems(gate), *removal._problems(gate))).strip()


@pytest.mark.parametrize(
    ("case", "expected"),
    [
        ({"nodes": "leader unreachable follower"}, "no majority"),
        ({"nodes": "leader follower follower"}, "its node runs"),
        ({"n3": "live"}, "its member of db runs"),
        ({"owner": ""}, "no primary serves"),
        ({"n2": {"state": "lost"}}, "n2 is not known to keep up"),
        ({"n2": {"replication": {"lag_ms": 60_000}}}, "n2 is not known to keep up"),
    ],
    ids=str,
)
def test_a_host_stays_if_it_may_be_needed_or_cannot_be_stopped(template, case, expected):
    assert problems(template) == ""
    assert expected in problems(template, **case)


@pytest.mark.parametrize(
    ("stated", "report", "stays"),
    [(False, {}, False), (False, {"progress": 7}, True), (True, {}, True)],
)
def test_a_program_has_data_if_it_reports_progress_or_the_file_says_so(
    shop, monkeypatch, stated, report, stays
):
    if not stated:
        edit(shop / "cluster.toml", "by_progress = true", "")
    gate = gate_with(
        {"id": "n2", "state": "live", **report}, {"id": "n3", "state": "lost"}, owner=""
    )
    gate.group("db").spec.by_progress = True
    removal = HostRemoval(Mock(directory=shop, load=lambda: load(shop)), "n3", {})
    monkeypatch.setattr(removal, "_remaining", lambda group: [Mock(member="n2", database=None)])
    assert bool(list(removal._data_problems(gate))) is stays


def test_a_host_stays_if_its_service_could_not_work_without_it(shop):
    edit(shop / "deploy.toml", '"n2", "n3"]', '"n3"]')
    assert "commit nothing" in problems(shop)
    edit(shop / "deploy.toml", '"n1", "n3"]', '"n3"]')
    assert "db has no other host" in problems(shop)


@pytest.mark.parametrize(("port", "refused"), [("open", True), ("refused", False)])
def test_a_lost_host_stays_while_its_database_answers(template, port, refused):
    site = Mock(directory=template, load=lambda: load(template))
    site.connect().call.return_value = f"db {port}\n"
    gate = gate_with({"id": "n3", "state": "lost"})
    assert any(HostRemoval(site, "n3", {})._unstopped_databases(gate)) == refused


@pytest.mark.parametrize("state", ["live", "lost"])
def test_deploy_replaces_a_revoked_name_unless_a_session_depends_on_it(shop, state):
    (shop / "certs/revoked.txt").write_text("db@n3\n")
    gate = gate_with({"id": "n3", "state": state})
    gate.look = Mock()
    with all_or_nothing() as edits:
        (note,) = _replace_revoked(Mock(directory=shop, gate=lambda: gate), edits)
    assert "db@n3 is revoked" in note
    assert ("db@n3" in rules(shop)) == (state == "live")


@pytest.mark.parametrize("recorded", ["n4", ""])
def test_another_machine_at_the_hosts_address_is_left_alone(template, recorded):
    site = Mock(directory=template, load=lambda: load(template))
    facts = {"host": {"origin": f'{{"host": "{recorded}"}}' * bool(recorded)}}
    site.survey = lambda hosts: (dict.fromkeys(hosts, Survey(facts)), [])
    removal = HostRemoval(site, "n3", {})
    removal._connect()
    assert removal._survey is None


@pytest.mark.parametrize("obstacle", ["by_hand would not get", "its password_file", "two lines"])
def test_no_password_changes_that_a_member_would_not_get(shop, obstacle):
    folder = shop / "services/db"
    members = ["n1", "n2", "n3", *["by_hand"] * ("by_hand" in obstacle)]
    if "password_file" in obstacle:
        (folder / "hosts/n2/password").write_text("its own\n")
    if "two lines" in obstacle:
        (folder / "password").write_text("old\nnew\n")
    before, gate = (folder / "password").read_text(), gate_with(*({"id": one} for one in members))
    gate.wait = Mock()
    site = SimpleNamespace(directory=shop, load=lambda: load(shop))
    (warning,) = lock_out(site, gate, {("db", "n3")}, ["n3"])
    assert obstacle in warning
    assert (folder / "password").read_text() == before


def test_the_data_of_a_removed_host_are_named_wherever_its_file_has_put_them(shop):
    edit(shop / "services/db/hosts/n3/agent.toml", '"/var/lib/coord-db/data"', '"/srv/db"')
    folders = data_folders(shop, remove(shop, "n3"), "n3")
    assert {"/var/lib/coord/n3", "/var/lib/coord-db", "/srv/db"} <= set(folders)


@pytest.mark.parametrize(
    ("listed", "remembered", "own", "is_rebuilt"),
    [
        ({}, {"n3": "aa"}, None, True),
        ({}, {"n3": "aa"}, "bb", True),
        ({}, {"n3": "aa"}, "aa", False),  # It was uninstalled.
        ({"role": NodeRole.LEARNER, "since": 1}, {"n3": "aa"}, None, False),
        ({"role": NodeRole.OBSERVER, "since": 1}, {}, None, False),
        ({"role": NodeRole.OBSERVER, "since": 1}, {"n3#1": "aa"}, None, True),
        (None, {"n3": "aa"}, None, True),  # The cluster does not work.
        (None, {}, None, False),
    ],
    ids=str,
)
def test_a_machine_is_new_if_it_lacks_the_data_that_its_node_has_run_with(
    template, monkeypatch, listed, remembered, own, is_rebuilt
):
    def read(site, host, survey, name):
        return {"incarnation": own} if host.name == "n3" else {"peers": remembered}

    roster = Roster(nodes=() if listed is None else (Node(name="n3", **listed),))
    monkeypatch.setattr(lost_hosts, "_read_roster", lambda _: roster)
    monkeypatch.setattr(lost_hosts, "_read_node_file", read)
    first, _, third = load(template).hosts
    surveys = {first: Survey({"written": {"coordd@n1.service": "yes"}}), third: Survey({})}
    gate = gate_with({"id": "n3", "state": "lost"}, nodes="leader follower unreachable")
    assert find_rebuilt(None, surveys, gate) == [third] * is_rebuilt


@pytest.mark.parametrize(
    ("member", "placed", "facts", "is_rebuilt"),
    [
        ("n3", "n3", {}, True),
        ("other", "n3", {}, False),  # It has never run.
        ("n3", "other", {}, False),  # It was installed by hand, or left out of a restore.
        ("n3", "n3", {"user": {"coord-db": "yes"}}, False),  # It was uninstalled.
        ("n3", "n3", {"host": {"origin": "{}"}}, False),  # Its installation has begun.
    ],
    ids=str,
)
def test_a_machine_without_a_node_is_new_if_it_is_blank_and_its_member_has_run(
    template, member, placed, facts, is_rebuilt
):
    first, _, third = (with_fields(one, units=one.units[1:]) for one in load(template).hosts)
    origin = json.dumps({"inventory": f'[[service]]\nname = "db"\nhosts = ["{placed}"]'})
    surveys = {first: Survey({"host": {"origin": origin}}), third: Survey(facts)}
    gate = gate_with({"id": member, "state": "lost"})
    assert find_rebuilt(None, surveys, gate) == [third] * is_rebuilt
