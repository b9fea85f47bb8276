"""What a removal deletes, what it says of the rest, and what can follow it."""

import subprocess
import tomllib
from functools import partial
from unittest.mock import MagicMock, Mock

import pytest

from coord.deployment.directory.restore_record import rename_cluster, restored_id
from coord.deployment.editing.service_removal import UNDEPLOYED, remove_service
from coord.deployment.loading.directory import load
from coord.deployment.remote.ssh import HostError
from coord.deployment.remote.survey import Survey, main_file
from coord.deployment.rollout import removal
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow


@pytest.fixture
def shop(tmp_path):
    coordctl(tmp_path, "init shop 127.0.0.1")
    coordctl(shop := tmp_path / "shop", "service add gone -- true")
    edit(shop / "services/gone/hosts/n1/agent.toml", "/var/lib/coord-agent", str(shop))
    return shop


def test_a_state_directory_is_deleted_only_if_an_agent_has_used_it(shop):
    (unit,) = load(shop).units("gone", "agent").values()
    facts = {"text": {main_file(unit): unit.files[0].content.decode()}, "written": {unit.name: "x"}}
    assert f"{shop}/gone" not in removal.data_folders(unit, Survey(facts))
    facts["exists"] = {f"{shop}/gone/lock": "yes"}
    assert f"{shop}/gone" in removal.data_folders(unit, Survey(facts))


def test_a_second_removal_fails_while_data_are_left(shop):
    (remove_service(shop, "gone") / UNDEPLOYED).unlink()
    site = Mock(directory=shop, load=lambda: load(shop))
    site.survey = lambda hosts: ({hosts[0]: Survey({})}, [])
    site.connect().call = lambda _, *command: subprocess.check_output(command, text=True)
    (shop / "gone").mkdir()
    assert "already removed" in removal.remove_service(site, "gone", delete_data=True, yes=True)[0]
    (shop / "gone/lock").touch()
    with pytest.raises(HostError, match=f"{shop}/gone"):
        removal.remove_service(site, "gone", delete_data=True, yes=True)


@pytest.mark.parametrize("whole", [True, False])
def test_after_an_uninstall_a_database_is_not_deleted_without_the_nodes_data(shop, whole):
    coordctl(shop, "service add db --database postgres")
    edit(shop / "cluster.toml", '"/var/lib/coord"', f'"{shop.parent}"')
    (shop.parent / "n1").mkdir()
    (shop.parent / "n1/journal").touch()
    facts = {"exists": {"/var/lib/coord-db/data/PG_VERSION": "yes"}}
    site = Mock(directory=shop, load=lambda: load(shop))
    site.survey = lambda hosts: ({hosts[0]: Survey(facts)}, [])
    site.connect().call = lambda _, *command: subprocess.check_output(command, text=True)
    site.gate.side_effect = NotImplementedError("it has gone on")
    remove = (
        partial(removal.uninstall_hosts, site, list(load(shop).hosts))
        if whole
        else partial(removal.remove_service, site, "db")
    )
    with pytest.raises(HostError, match=f"{shop.parent}/n1"):
        remove(delete_data=True, yes=True)
    (shop.parent / "n1/journal").unlink()
    with pytest.raises(NotImplementedError):
        remove(delete_data=True, yes=True)


def test_after_a_restore_and_a_deletion_a_program_names_the_new_cluster(shop):
    coordctl(shop, "service add billing --sdk -- true")
    file = shop / "services/billing/hosts/n1/agent.toml"
    old = tomllib.loads(file.read_text())["member"]["cluster"]
    rename_cluster(shop, new := restored_id(old, 7), [old])
    site = MagicMock(directory=shop, load=lambda: load(shop))
    site.survey = lambda hosts: ({hosts[0]: Survey({})}, [])
    for delete_data, expected in ((False, old), (True, new)):
        removal.uninstall_hosts(site, list(load(shop).hosts), delete_data=delete_data, yes=True)
        assert tomllib.loads(file.read_text())["member"]["cluster"] == expected


def test_a_program_that_is_added_again_has_its_files_unless_there_are_new_ones(shop):
    folder, add = shop / "services/web", "service add web -- /etc/coord-web/bin/serve"

    def write(text):
        (folder / "bin").mkdir(parents=True)
        (folder / "bin/serve").write_text(f"#!/bin/sh\n{text}\n")
        (folder / "bin/serve").chmod(0o755)
        (folder / text).touch()

    write("old")
    coordctl(shop, add)
    remove_service(shop, "web")
    coordctl(shop, f"{add}-misspelled", 2)
    assert not folder.exists()
    assert "former files" in coordctl(shop, add)
    assert (folder / "old").exists()
    assert (folder / "bin/serve").stat().st_mode & 0o100
    remove_service(shop, "web")
    write("new")
    coordctl(shop, add)
    assert not (folder / "old").exists()
