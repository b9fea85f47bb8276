"""Commands that are run from a shell find an agent that runs under the shipped systemd unit."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from coord.agent.cli import agent
from coord.agent.config import service
from coord.agent.config.load import load, socket_of

UNIT = Path(__file__).parents[3] / "deploy/systemd/coord-agent@.service"
MEMBER = '[member]\ngroup = "g"\nid = "a"\nendpoints = ["127.0.0.1:1"]\n'


@pytest.fixture
def config(tmp_path_factory, monkeypatch):
    """The file of coord-agent@orders, which has run before."""
    root = tmp_path_factory.mktemp("unit")
    for variable in ("STATE_DIRECTORY", "COORD_WITNESS"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(service, "CONFIG_DIRECTORY", root / "etc")
    monkeypatch.setattr(service, "STATE_DIRECTORY", root / "lib")
    (root / "lib/orders").mkdir(parents=True)
    (root / "etc").mkdir()
    (root / "etc/orders.toml").write_text(MEMBER)
    return root / "etc/orders.toml"


def test_the_directories_are_those_of_the_unit():
    assert f"--config {service.CONFIG_DIRECTORY}/%i.toml" in UNIT.read_text()
    assert (
        f"StateDirectory={service.STATE_DIRECTORY.relative_to('/var/lib')}/%i" in UNIT.read_text()
    )


def test_commands_use_the_state_directory_of_the_service(config, monkeypatch):
    socket = service.STATE_DIRECTORY / "orders/agent.sock"
    status = CliRunner().invoke(agent, ["--config", str(config), "status", "-o", "json"], obj=())
    assert str(socket) in json.loads(status.stdout)["trouble"]
    assert load(config, find_service=True).socket == socket
    monkeypatch.chdir(config.parent)
    assert socket_of("orders.toml") == socket


def test_an_agent_that_is_started_by_hand_keeps_its_own_directory(config):
    own = load(config).socket
    assert own == config.parent / "g-a.state/agent.sock"
    own.parent.mkdir()
    own.touch()
    assert socket_of(config) == own


def test_the_file_and_the_variable_take_precedence(config, monkeypatch):
    monkeypatch.setenv("STATE_DIRECTORY", "/variable")
    assert socket_of(config) == Path("/variable/agent.sock")
    config.write_text(MEMBER + '[agent]\nstate = "/file"\n')
    assert socket_of(config) == Path("/file/agent.sock")


def test_a_file_of_the_same_name_elsewhere_is_another_agent(config):
    other = config.rename(config.parent.parent / config.name)
    assert socket_of(other) == other.parent / "g-a.state/agent.sock"
