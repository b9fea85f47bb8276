"""What --delete-data deletes, and what it says of the rest."""

import subprocess
from unittest.mock import Mock

import pytest

from coord.deployment.directory import load
from coord.deployment.removal import UNDEPLOYED, remove_service
from coord.deployment.rollout import removal
from coord.deployment.ssh import HostError
from coord.deployment.survey import Survey, main_file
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
    assert f"{shop}/gone" not in removal._folders(unit, Survey(facts))
    facts["exists"] = {f"{shop}/gone/lock": "yes"}
    assert f"{shop}/gone" in removal._folders(unit, Survey(facts))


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
