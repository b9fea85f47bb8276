"""When `coordctl member reinit` asks a host for a clone, and when it reports success."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from coord.agent import databases
from coord.api.v1 import admin_pb2, types_pb2
from coord.core.replication import COMMITS_WAIT
from coord.deployment.model import Host, Unit
from coord.deployment.rollout import gate, reinit
from coord.errors import Conflict, NotFound

STREAMING = types_pb2.REPLICATION_STATE_STREAMING


class Scene:
    """n1 is the primary, and n2 does not replicate. Its agent acts while the command sleeps."""

    def __init__(self):
        status = admin_pb2.GetStatusResponse(quorum=True)
        group = status.groups.add(name="orders")
        self.slot = group.slots.add(owner="n1", state="serving")
        self.primary = group.members.add(id="n1", state="live", progress=9, slots=[0])
        self.member = group.members.add(id="n2", state="live", progress=9)
        self.other = group.members.add(id="n3", state="live", replication={"state": STREAMING})
        self.files, self.new_inode, self.requests = {"PG_VERSION": 1, "standby.signal": 2}, 3, 0
        self.site = site = Mock()
        site.cluster.timeout_ms = 60_000
        site.cluster.connect().call.return_value = status
        site.gate = lambda: gate.HealthGate(site.cluster, site.console)
        site.console.warn_if_stopped = nullcontext
        site.connect().call = self.call

    def call(self, *words):
        if "reinit" in words:
            self.requests += 1
            self.files["coord.reinit"] = 4
        return "".join(f"{name}/{inode}/" for name, inode in self.files.items())

    def sleep(self, _):
        self.files = dict.fromkeys(["PG_VERSION", "coord.database"], self.new_inode)
        self.member.replication.state = STREAMING

    def run(self, member="n2", database="postgres"):
        unit = Unit("agent", "orders", (), group="orders", member="n2", database=database)
        self.site.load().hosts = [Host("n2", "n2", (unit,))]
        reinit.reinit_member(self.site, "orders", member, yes=False)


@pytest.fixture
def scene(monkeypatch):
    scene = Scene()
    monkeypatch.setattr(gate, "sleep", scene.sleep)
    monkeypatch.setattr(reinit, "REPORT_S", 0)
    return scene


@pytest.mark.parametrize("during_prompt", [False, True])
@pytest.mark.parametrize(
    ("part", "field", "value", "message"),
    [
        ("slot", "owner", "n2", "is the primary"),
        ("slot", "owner", "", "last good copy"),
        ("slot", "state", "starting", "last good copy"),
        ("slot", "moving_to", "*", "being moved"),
        ("primary", "health", types_pb2.HEALTH_FAILED, "last good copy"),
        ("member", "state", "lost", "nothing is known"),
        ("member", "detail", "the primary lacks recorded commits", "no other member has"),
    ],
)
def test_refusals(scene, during_prompt, part, field, value, message):
    def change(question=""):
        setattr(getattr(scene, part), field, value)

    scene.site.console.confirm = change if during_prompt else change()
    with pytest.raises(Conflict, match=message):
        scene.run()
    assert not scene.requests


@pytest.mark.parametrize("during_prompt", [False, True])
def test_a_member_that_stays_ahead_is_refused(scene, during_prompt, monkeypatch):
    def advance(question=""):
        scene.member.progress = 10

    monkeypatch.setattr(gate, "sleep", Mock())
    scene.primary.lease.FromMilliseconds(10)
    scene.site.console.confirm = advance if during_prompt else advance()
    with pytest.raises(Conflict, match="ahead of n1"):
        scene.run()
    assert not scene.requests


@pytest.mark.parametrize("change", ["failover", "no report"])
def test_a_member_that_was_ahead_is_refused_whatever_else_changes(scene, change, monkeypatch):
    def sleep(_):
        assert not scene.requests
        if change == "failover":
            scene.slot.owner, scene.slot.term = "n3", 2
            scene.primary.progress = scene.other.progress = 11
        else:
            scene.member.progress = 0

    monkeypatch.setattr(gate, "sleep", sleep)
    scene.primary.lease.FromMilliseconds(100)
    scene.member.progress = 10
    with pytest.raises(Conflict, match="ahead of n1"):
        scene.run()


def test_a_member_that_has_only_reported_before_the_primary_is_cloned(scene, monkeypatch):
    def sleep(seconds):
        scene.primary.progress = 10
        if scene.requests:
            scene.sleep(seconds)

    monkeypatch.setattr(gate, "sleep", sleep)
    scene.primary.lease.FromSeconds(60)
    scene.member.progress = 10
    scene.run()
    assert scene.requests == 1


@pytest.mark.parametrize(
    ("database", "files"),
    [
        ("postgres", "PG_VERSION"),
        ("postgres", "PG_VERSION standby.signal coord.rewind"),
        ("postgres", "coord.vacant"),
        ("mariadb", "coord.database"),
    ],
)
def test_a_former_primary_is_refused_until_it_has_followed(scene, database, files):
    scene.files = dict.fromkeys(files.split(), 1)
    with pytest.raises(Conflict, match="yet to follow n1"):
        scene.run(database=database)


def test_an_unknown_member(scene):
    with pytest.raises(NotFound, match="orders/n2"):
        scene.run("n9")


def test_the_only_standby_is_cloned_with_a_warning_although_commits_wait(scene):
    scene.slot.state, scene.slot.state_detail, scene.other.state = "failing", COMMITS_WAIT, "lost"
    scene.run()
    assert scene.requests == scene.site.console.show_note.call_count == 1


def test_a_run_after_an_interruption_only_waits(scene, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(gate, "sleep", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            scene.run()
    scene.run()
    assert scene.requests == scene.site.console.confirm.call_count == 1
    assert not scene.site.console.show_note.called


def test_a_withdrawn_request_is_no_success(scene):
    scene.new_inode = 1
    with pytest.raises(Conflict, match="still has its old data"):
        scene.run()


def test_the_agents_still_use_the_words():
    source = "".join(path.read_text() for path in Path(databases.__file__).parent.rglob("*.py"))
    assert [words for words in reinit.OWN_COMMITS if words not in source] == []
