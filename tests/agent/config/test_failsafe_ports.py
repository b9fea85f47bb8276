"""The keys `failsafe_address` and `failsafe_listen`."""

import pytest

from coord.agent.config.load import load
from coord.errors import ConfigError


def load_members(folder, *members):
    text = '[agent]\nendpoints = ["127.0.0.1:7101"]\nstate = "/run/agent"\n'
    for number, keys in enumerate(members):
        text += f'[[member]]\ngroup = "g{number}"\nid = "a"\n{keys}\n'
        text += '[member.process]\ncommand = "true"\n'
    (folder / "agent.toml").write_text(text)
    return load(folder / "agent.toml").members


@pytest.mark.parametrize(
    "members",
    [
        ('failsafe_address = "10.0.0.1"', 'failsafe_address = "10.0.0.1"'),
        ('failsafe_address = "10.0.0.1:7400"', 'failsafe_address = "10.0.0.2:7400"'),
        ('failsafe_listen = "*"', 'failsafe_listen = "*:7400"'),
        ('failsafe_address = "[fd00::1]:7400"\nfailsafe_listen = "::"', 'address = "a b"'),
    ],
)
def test_members_may_share_a_host(tmp_path, members):
    first, _ = load_members(tmp_path, *members)
    assert f'"{first.member.failsafe_address or first.member.failsafe_listen}"' in members[0]


@pytest.mark.parametrize(
    ("members", "error"),
    [
        (['failsafe_address = "0.0.0.0:7400"'], "that as failsafe_listen"),
        (['failsafe_address = "http://a:1"'], "failsafe_address: .* has no valid host"),
        (['failsafe_listen = "*:70000"'], "failsafe_listen: '70000' is not a port"),
        (["failsafe_listen = 7400"], "failsafe_listen"),
        (['failsafe_address = "a:7400"'] * 2, "also the failsafe port of g0/a"),
        (['failsafe_listen = "*:7400"', 'failsafe_address = "b:7400"'], "failsafe port of g0/a"),
        (
            [f'failsafe_address = "nat:7400"\nfailsafe_listen = "*:{port}"' for port in (1, 2)],
            "failsafe_address: is also the failsafe port of g0/a",
        ),
        (['address = "a:5432"\nfailsafe_address = "a:5432"'], "in the address of g0/a"),
        (['failsafe_address = "a:8008"', 'http.listen = "*:8008"'], r"\[http\] port of g1/a"),
    ],
)
def test_an_unusable_port_is_refused(tmp_path, members, error):
    with pytest.raises(ConfigError, match=error):
        load_members(tmp_path, *members)


@pytest.mark.parametrize("value", ['"1h"', "true"])
def test_the_groups_setting_is_refused_with_the_command_that_sets_it(tmp_path, value):
    with pytest.raises(ConfigError, match="coordctl group set GROUP --failsafe 5m") as refusal:
        load_members(tmp_path, f"failsafe = {value}")
    assert len(refusal.value.findings) == 1
