"""The listen keys of [[node]]."""

import pytest

from coord.config import config_digest
from coord.errors import ConfigError

N1 = 'name = "n1"\n'
REALLY = ("insecure = true", 'insecure = "really"')


@pytest.mark.parametrize(
    ("keys", "peer", "api"),
    [
        ("", ("127.0.0.1", 1), ("127.0.0.1", 2)),
        ('listen = "*"', ("*", 1), ("*", 2)),
        ('listen = "0.0.0.0"', ("*", 1), ("*", 2)),
        ('listen = "::"', ("*", 1), ("*", 2)),
        ('listen = "fd00::1"\nlisten_api = "[::]:20"', ("fd00::1", 1), ("*", 20)),
        ('listen = "vm.test"\nlisten_api = "[::1]"', ("vm.test", 1), ("::1", 2)),
        ('listen_peer = "10.0.0.1:10"', ("10.0.0.1", 10), ("127.0.0.1", 2)),
    ],
)
def test_listen_keys_change_only_where_the_node_listens(load_config, keys, peer, api):
    config = load_config("", N1, f"{N1}{keys}\n", *REALLY)
    node = config.node("n1")
    assert (node.listen_address("peer"), node.listen_address("api")) == (peer, api)
    assert (node.peer, node.api) == ("127.0.0.1:1", "127.0.0.1:2")
    assert config_digest(config) == config_digest(load_config())


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ('listen = "*:7001"', "listen: .* takes only a host"),
        ('listen_api = ":7101"', r'listen_api: .* "\*:7001"'),
        ('listen_api = "7101"', "listen_api: .* no valid host"),
        ('listen_api = "10.0.0.300"', "listen_api: .* no valid host"),
        ('listen_api = "http://a:1"', "listen_api: .* no valid host"),
        ('listen_api = "*:0"', "listen_api: .* not a port"),
        ('listen_api = "*:1"', "listen_api: makes both peer and api listen on port 1"),
        ('listen_dns = "*:53"', "listen_dns: has no effect"),
    ],
)
def test_unusable_listen_keys_are_reported(load_config, keys, message):
    with pytest.raises(ConfigError, match=message):
        load_config("", N1, f"{N1}{keys}\n", *REALLY)


@pytest.mark.parametrize("keys", ['listen = "*"', 'listen_http = "10.0.0.1"'])
def test_insecure_refuses_a_listen_address_beyond_loopback(load_config, keys):
    with pytest.raises(ConfigError, match="for loopback only"):
        load_config("", N1, f"{N1}{keys}\n")


def test_insecure_warns_of_an_advertised_address_that_is_forwarded_to_loopback(load_config):
    config = load_config("", N1, f'{N1}listen = "::1"\n', "127.0.0.1:2", "10.0.0.1:2")
    assert [warning.path for warning in config.warnings] == ["security.insecure"]
