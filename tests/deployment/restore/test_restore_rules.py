"""Which state `restore-cluster` chooses, and when it refuses."""

from dataclasses import replace
from unittest.mock import MagicMock, Mock

import pytest

from coord.config import load
from coord.core.nodes import Node, NodeRole, Roster
from coord.core.state import State
from coord.deployment.directory.restore_record import RestoreRecord, rename_cluster, restored_id
from coord.deployment.loading.directory import load as load_directory
from coord.deployment.remote.ssh import HostError
from coord.deployment.remote.survey import Survey
from coord.deployment.restore import session
from coord.deployment.restore.findings import RestoreFindings
from coord.deployment.restore.sources import StateSource
from tests.support.directories import coordctl

FIVE = {"n1", "n2", "n3", "n4", "n5"}
RESTORED = {"cluster_id": restored_id("shop", 7), "epoch": 7, "ancestors": ("shop/a",)}


def source(name, term=2, index=10, **settings):
    state = State()
    state.settings = replace(
        state.settings, **{"cluster_id": "shop", "cluster_uid": "a"} | settings
    )
    state.applied = index
    return StateSource(name, b"", state, term)


def left(*sources, hosts=FIVE, **more):
    return RestoreFindings(hosts, old_nodes=FIVE, sources=list(sources), **more)


def refusal(findings, given=None, cluster_id="shop"):
    return "\n".join(findings.check_sources(given, cluster_id))


def test_the_most_advanced_data_is_chosen_unless_a_file_is_given():
    order = [source("n1", 2, 99), source("n2", 3, 5), source("n3", 3, 6)]
    order.append(source("n4", 2, 1, **RESTORED))
    for count in (2, 3, 4):
        assert left(*order[:count]).choose(None) is order[count - 1]
    assert left(*order[1:]).choose(order[0]) is order[0]


def test_a_majority_with_data_is_replaced_only_by_a_backup_of_its_own():
    nodes = [source(name, **RESTORED) for name in ("n1", "n2", "n3")]
    assert not refusal(left(*nodes[:2]))
    assert "still has its data" in refusal(left(*nodes))
    assert "still has its data" in refusal(left(*nodes), source("earlier"))
    assert not refusal(left(*nodes), source("own", **RESTORED))


def test_observers_and_nodes_that_never_ran_make_no_majority():
    assert not refusal(left(*(source(name, 1, **RESTORED) for name in ("n1", "n2", "n3"))))
    nodes = [source(name) for name in ("n3", "n4", "n5")]
    roles = {name: NodeRole.OBSERVER if name > "n3" else NodeRole.VOTER for name in FIVE}
    nodes[0].state.roster = Roster(nodes=tuple(Node(name=n, role=roles[n]) for n in roles))
    assert not refusal(left(*nodes))


def test_only_a_backup_of_this_cluster_or_its_ancestors_is_accepted():
    assert "--backup FILE" in refusal(left())
    assert "'staging'" in refusal(left(), source("file", cluster_id="staging"))
    assert "'shop/b'" in refusal(left(source("n1")), source("file", cluster_uid="b"))
    assert not refusal(left(), source("file"), restored_id(RESTORED["cluster_id"], 8))
    assert not refusal(left(source("n1", **RESTORED)), source("file"))


@pytest.mark.parametrize(
    ("lost", "expected"),
    [
        ("n3 n4 n5", []),
        ("n3 n5", ["n4 has no coord"]),
        ("n3 n4", ["n5 had a node, "]),
        ("n2 n3 n4 n5", ["n2 is not lost:"]),
    ],
)
def test_exactly_the_lost_hosts_must_be_named(lost, expected):
    findings = left(source("n1"), hosts=FIVE - {"n5"}, survivors={"n1", "n2"}, blank={"n3", "n4"})
    assert [text[:15] for text in findings.check_lost(lost.split(), None)] == expected


def test_agents_get_the_new_id_only_if_theirs_is_no_ancestor(tmp_path):
    known, unknown, new = (restored_id("shop", epoch) for epoch in (1, 2, 3))
    (tmp_path / "cluster.toml").touch()
    file = tmp_path / "services/job/hosts/n1/agent.toml"
    file.parent.mkdir(parents=True)
    for before, after in (("shop", "shop"), (known, known), (f"{unknown}/c", new)):
        file.write_text(f'cluster = "{before}"')
        rename_cluster(tmp_path, new, [f"{known}/b", "shop/a"])
        assert file.read_text() == f'cluster = "{after}"'


@pytest.mark.slow
def test_deploy_starts_no_node_of_an_unfinished_restore(tmp_path):
    coordctl(tmp_path, "init shop 127.0.0.1 127.0.0.2 127.0.0.3")
    directory = tmp_path / "shop"
    RestoreRecord("old", load(directory / "cluster.toml").cluster.id, 7, "chosen").save(directory)
    assert "a restore has not finished" in coordctl(directory, "deploy", 2)


@pytest.fixture
def site(tmp_path, monkeypatch):
    coordctl(tmp_path, "init shop 127.0.0.1")
    coordctl(shop := tmp_path / "shop", "service add job -- /etc/job")
    monkeypatch.setattr(session.package, "build_package", lambda: Mock(digest="same"))
    return MagicMock(directory=shop, load=lambda: load_directory(shop))


@pytest.mark.slow
@pytest.mark.parametrize(("reply", "found"), [("coord-deploy: password", ["n1"]), ("No route", [])])
def test_a_lost_host_that_asks_for_a_password_answers(site, tmp_path, monkeypatch, reply, found):
    (tmp_path / "ssh").write_text(f"#!/bin/sh\necho {reply}\n")
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert [*session.Restore(site, {"n1": ""}, None, {})._answering(site.load().hosts)] == found


@pytest.mark.slow
def test_a_written_restore_takes_no_other_backup_or_lost_host(site, monkeypatch):
    config = load(site.directory / "cluster.toml")
    RestoreRecord("old", config.cluster.id, 7, "written").save(site.directory)
    monkeypatch.setattr(session.Restore, "_survey", lambda _: [])
    monkeypatch.setattr(session.Restore, "_saved", lambda _: [source("chosen")])

    def run(lost, given):
        restore = session.Restore(site, lost, given, {})
        restore._installed = {"n1": config}
        return restore.run(Mock(), dry_run=True)

    assert run({}, source("same")) == {"dry_run": True}
    for other in (({"n1": ""}, None), ({}, replace(source("new"), content=b"new"))):
        with pytest.raises(HostError, match="unfinished restore"):
            run(*other)


@pytest.mark.slow
@pytest.mark.parametrize("state", ["disabled", "masked", "enabled"])
def test_an_agent_that_was_turned_off_is_left_alone(site, state):
    facts = {
        "host": {"system": "debian 13", "systemd": "yes", "package": "same"},
        "enabled": {"coord-agent@job.service": state},
        "text": {"/etc/coord/agents/job.toml": "[member]"},
        "program": {"/etc/job": "yes"},
    }
    facts["host"]["time"] = str(session.SystemClock().wall_ms() // 1000)
    site.survey = lambda hosts: ({hosts[0]: Survey(facts)}, [])
    (changes,) = session.Restore(site, {}, None, {})._survey()
    assert [s.unit.kind for s in changes.plan.steps] == ["node", *["agent"] * (state == "enabled")]
