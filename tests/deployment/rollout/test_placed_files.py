"""What a host keeps of a service's files when they change, leave the directory or are put back."""

import os
import stat
from contextlib import closing

import pytest

from coord.deployment.model import File, Host, Unit
from coord.deployment.package import Package
from coord.deployment.planning.plan import plan_host
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.remote.survey import take_survey
from coord.deployment.rollout.changes import HostChanges
from tests.support.ssh_hosts import Hosts

pytestmark = [
    pytest.mark.slow,
    pytest.mark.needs("namespaces"),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounts the host's folders"),
]

ETC = "/etc/coord-web"
OLD = {"app": "1", "lib/a/one": "1", "lib/a/two": "1", "conf": "1", "plugin/x/y": "1"}
NEW = {"app": "2", "lib/b/one": "2", "conf/d/main": "2", "plugin": "2"}


class Machine:
    def __init__(self, hosts, connection):
        self.hosts, self.connection, self.folder = hosts, connection, hosts.path("n1", ETC)

    def plan(self, contents):
        files = (
            File(f"{ETC}/{name}", text.encode(), group="root") for name, text in contents.items()
        )
        host = Host("n1", "127.0.0.1", (Unit("agent", "web", tuple(files), group="web"),))
        package = Package("1", "digest", "", {})
        plan = plan_host(host, take_survey(self.connection, host), package, "", 0)
        plan.steps[0].enable = False
        return HostChanges(self.connection, plan, package, {}), plan.steps[0]

    def deploy(self, contents, *, finish=True):
        host, step = self.plan(contents)
        host.apply(step)
        if finish:
            host.finish(step)
        return host, step

    def contents(self):
        """An empty folder has None."""
        return {
            str(path.relative_to(self.folder)): path.read_text() if path.is_file() else None
            for path in self.folder.rglob("*")
            if path.is_file() or not any(path.iterdir())
        }


@pytest.fixture
def machine(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with (
        closing(Hosts(tmp_path, ["127.0.0.1"])) as hosts,
        closing(SshConnection(Host("n1", "127.0.0.1", ()), None)) as connection,
    ):
        hosts.run("n1", "install", "-D", "/bin/true", "/opt/coord/bin/coord-agent")
        yield Machine(hosts, connection)


def test_emptied_folders_go_and_a_path_changes_its_kind_in_both_directions(machine):
    for contents in (OLD, NEW, OLD, NEW):
        machine.deploy(contents)
        assert machine.contents() == contents


def test_a_rejected_version_is_undone_and_leaves_nothing_to_remove(machine):
    for kept, rejected in ((OLD, NEW), (NEW, OLD)):
        machine.deploy(kept)
        host, step = machine.deploy(rejected, finish=False)
        host.undo(step)
        assert machine.contents() == kept
        _, step = machine.plan(kept)
        assert (step.write, step.remove) == ([], [])


def test_the_files_of_a_deployment_that_did_not_finish_go_too(machine):
    machine.deploy(OLD, finish=False)
    machine.deploy({"other/file": "3"}, finish=False)
    machine.deploy(NEW)
    assert machine.contents() == NEW


def test_what_was_placed_by_hand_stays(machine):
    machine.deploy(OLD)
    by_hand = {"lib/a/notes": "mine", "plugin/x/notes": "mine", "empty": None}
    (machine.folder / "empty").mkdir()
    for name in ("lib/a/notes", "plugin/x/notes"):
        (machine.folder / name).write_text("mine")
    with pytest.raises(HostError, match=f"move {ETC}/plugin away"):
        machine.deploy(NEW)
    assert machine.contents() == OLD | by_hand
    machine.deploy({"app": "2"})
    assert machine.contents() == {"app": "2"} | by_hand


def test_folders_that_an_earlier_release_has_emptied_go(machine):
    machine.deploy({"app": "1"})
    for root in ("", "/var/lib/coord-deploy/previous"):
        machine.hosts.path("n1", f"{root}{ETC}/greet-1.0.dist-info/licenses").mkdir(parents=True)
    machine.deploy({"app": "2"})
    assert machine.contents() == {"app": "2"}


def test_no_program_is_started_for_each_file_or_gets_all_their_paths(machine):
    """The paths exceed the 2 MiB that Linux allows for a program's arguments."""
    for name in ("cp", "dirname", "install", "mkdir", "mv", "perl", "rm", "rmdir", "stat"):
        wrapper = machine.hosts.path("n1", f"/usr/local/sbin/{name}")
        wrapper.write_text(f'#!/bin/sh\necho {name} >>/run/started\nexec /usr/bin/{name} "$@"\n')
        wrapper.chmod(0o755)
    folder = "/".join(["long" * 60] * 12)
    old, new = ({f"{folder}/{number}": text for number in range(800)} for text in "12")
    machine.deploy(old)
    host, step = machine.deploy(new | {"app": "2"}, finish=False)
    assert machine.plan(new)[1].write == []
    host.undo(step)
    assert machine.contents() == old
    machine.deploy({"app": "3"})
    assert machine.contents() == {"app": "3"}
    machine.connection.call("forget", step.unit.name, *(file.path for file in step.unit.files))
    assert not machine.folder.exists()
    assert len(machine.hosts.path("n1", "/run/started").read_text().split()) < 400


def test_files_and_folders_get_their_mode_and_group_also_when_they_are_put_back(machine):
    def attributes():
        paths = (machine.folder / "lib", machine.folder / "lib/app")
        return [(stat.S_IMODE(path.stat().st_mode), path.group()) for path in paths]

    call, path = machine.connection.call, f"{ETC}/lib/app"
    call("place", path, "710", "daemon", payload={"0": b"1"})
    assert attributes() == [(0o750, "daemon"), (0o710, "daemon")]
    call("remove", path)
    call("restore", path)
    assert attributes() == [(0o750, "daemon"), (0o710, "daemon")]
    assert machine.contents() == {"lib/app": "1"}
