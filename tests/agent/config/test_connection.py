"""The agent's endpoints, token file and stored node list."""

import json

import pytest

from coord.agent import known_nodes
from coord.agent.config.load import load
from coord.agent.witness.exit_report import build_exit_report
from coord.agent.witness.registry import MonitoredMember
from coord.errors import ConfigError


def load_member(folder, settings):
    file = folder / "agent.toml"
    file.write_text(f'[witness]\nsocket = "/run/agent.sock"\n[member]\n{settings}\n')
    return load(file)


def test_a_token_file_is_passed_on_by_its_path(tmp_path):
    (tmp_path / "token").write_text("secret-word\n")
    config = load_member(tmp_path, 'endpoints = "a:1,b:1"\ntoken_file = "token"\ndiscover = false')
    assert (config.endpoints, config.discover.enabled) == (("a:1", "b:1"), False)
    report = build_exit_report(MonitoredMember(group="g", member="a", secret="00"), config)
    assert report["token_file"] == str(tmp_path / "token")
    assert "secret-word" not in json.dumps(report)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ('endpoints = "a:1"\ntoken_file = "missing"', "cannot read the token"),
        ('endpoints = "a:1"\ntoken_file = "missing"\ntoken = "t"', "remove one of them"),
        ('endpoints = "https://a:1"', "asks for TLS"),
    ],
)
def test_unusable_connection_settings_are_reported(tmp_path, settings, message):
    with pytest.raises(ConfigError, match=message):
        load_member(tmp_path, settings)


@pytest.mark.parametrize("text", ["", "[]", '{"configured": ["a:1"], "cluster_id": 5}'])
def test_a_damaged_node_list_is_ignored(tmp_path, text):
    directory = load_member(tmp_path, 'endpoints = "a:1"').discover
    (tmp_path / known_nodes.FILE).write_text(text)
    known_nodes.restore(tmp_path, directory)
    assert directory.reachable == ()
