"""Which nightly backup a name stands for, with a directory in place of each host."""

import subprocess
from types import SimpleNamespace

import pytest

from coord.deployment.remote.ssh import HostError
from coord.deployment.rollout import stored_backups
from coord.errors import ConfigError, NotFound

OLD, NEW, FUTURE = "20010101T030000Z", "20010102T030000Z", "29990101T030000Z"


class Host:
    """Also its agent, and the connection to it."""

    instance = "orders"

    def __init__(self, directory, *backups):
        self.name, self.member, self.is_down = directory.name, f"db-{directory.name}", False
        self.main_text = f'[backup]\ndirectory = "{directory}"\n'
        for backup in (*backups, ".partial-a"):
            (directory / backup).mkdir(parents=True)
            (directory / backup / "orders.dump").touch()

    def call(self, _, *command):
        if self.is_down:
            raise HostError(f"{self.name}: no route")
        return subprocess.check_output(command, text=True)


@pytest.fixture
def site(tmp_path, monkeypatch):
    def find(reference):
        found = stored_backups.find_dump(site, "orders", reference, "orders")
        return found.host.name, found.backup

    hosts, log = [Host(tmp_path / "n1", OLD, FUTURE), Host(tmp_path / "n2", NEW)], []
    monkeypatch.setattr(stored_backups, "as_user", lambda _: [])
    monkeypatch.setattr(stored_backups, "database_agents", lambda *_: {one: one for one in hosts})
    site = SimpleNamespace(hosts=hosts, log=log, find=find, connect=lambda host, **_: host)
    site.console = SimpleNamespace(log=log.append)
    return site


def test_latest_is_the_newest_of_the_hosts_that_answer(site):
    assert (site.find("latest"), site.log) == (("n2", NEW), [])
    site.hosts[1].is_down = True
    assert site.find("latest") == ("n1", OLD)
    assert "may have newer backups: n2" in site.log[0]


def test_a_place_names_the_host_or_as_in_status_its_member(site):
    assert site.find(f"n1:{OLD}") == site.find(f"db-n1:/backups/{OLD}") == ("n1", OLD)
    with pytest.raises(NotFound):
        site.find(f"n2:{OLD}")


def test_latest_is_no_dump_from_before_a_command_has_replaced_them(site):
    for host in site.hosts:
        host.main_text += 'command = "pgbackrest backup"'
    with pytest.raises(ConfigError, match="`command`"):
        site.find("latest")
    assert site.find(NEW) == ("n2", NEW)
