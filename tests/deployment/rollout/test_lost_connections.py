"""What commands report and leave behind when a connection breaks in the middle of their work."""

import shutil

import pytest

from coord.deployment.editing import recovery
from coord.deployment.model import Host, Unit
from coord.deployment.planning.plan import HostPlan, UnitAction, UnitStep
from coord.deployment.remote.ssh import HostError
from coord.deployment.rollout.changes import HostChanges
from tests.support.directories import coordctl

pytestmark = pytest.mark.slow


class Breaking:
    """A connection that is lost during the call with this word."""

    def __init__(self, word):
        self.word, self.is_open = word, True

    def call(self, *words, payload=None):
        if not self.is_open:
            raise HostError("it has not begun")
        if self.word in words:
            self.is_open = False
            raise HostError("it may have begun")

    try_call = call


@pytest.fixture
def shop(tmp_path):
    coordctl(tmp_path, "init shop 127.0.0.1 127.0.0.2 127.0.0.3")
    return tmp_path / "shop"


@pytest.mark.parametrize(("word", "method"), [("reload", "apply"), ("restart", "restart")])
def test_the_error_is_about_the_operation_that_was_cut_off(word, method):
    step = UnitStep(Unit("agent", "db", ()), True, UnitAction.NONE, [], action=UnitAction.RELOAD)
    host = HostChanges(Breaking(word), HostPlan(Host("n1", "n1", ()), steps=[step]), None, {})
    with pytest.raises(HostError, match="may have begun"):
        getattr(host, method)(step)


def test_a_recovery_leaves_out_only_a_host_that_it_cannot_connect_to(shop, monkeypatch):
    def copy_files(connection, draft, notes):
        connection.call("n2")
        shutil.copytree(shop, draft, dirs_exist_ok=True, ignore=shutil.ignore_patterns("ca.key"))
        return "n1"

    def connect(host):
        if host.name == lost:
            raise HostError("no route")
        return Breaking(host.name)

    monkeypatch.setattr(recovery, "_copy_files", copy_files)
    target, first, lost = shop.with_name("new"), Host("n1", "n1", ()), ""
    with pytest.raises(HostError, match="may have begun"):
        recovery.recover_directory(target, first, connect)
    lost = "n2"
    [note] = recovery.recover_directory(target, first, connect)
    assert "n2 are missing" in note
