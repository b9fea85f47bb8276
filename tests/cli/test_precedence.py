"""An option or a variable replaces only its own setting, never the rest of the file."""

from pathlib import Path

import pytest

from coord.cli.options import CliSettings
from coord.cli.rpc.endpoints import resolve_credentials, resolve_endpoints

NODE = "127.0.0.1:7101"
FILE = f"""
[cluster]
name = "shop"
[[node]]
name = "n1"
peer = "127.0.0.1:7001"
api = "{NODE}"
http = "127.0.0.1:7201"
[security]
ca = "ca.crt"
cert = "{{node}}.crt"
key = "{{node}}.key"
[client]
cert = "anna.crt"
key = "anna.key"
token_file = "token"
"""
FROM_FILE = {"ca": "ca.crt", "cert": "anna.crt", "key": "anna.key", "token": "secret"}


@pytest.fixture(autouse=True)
def files(clean_environment):
    Path("cluster.toml").write_text(FILE)
    Path("token").write_text("secret\n")
    Path("anna.crt").touch()


def resolve(**options):
    settings = CliSettings(**options)
    endpoints, config = resolve_endpoints(settings)
    tls, token = resolve_credentials(settings, config)
    files = {key: Path(getattr(tls, key)).name for key in ("ca", "cert", "key")} if tls else {}
    return endpoints, files | {"token": token}


@pytest.mark.parametrize("explicit", [set(), {"endpoints"}, {"endpoints", "config"}])
def test_endpoints_keep_the_credentials_of_a_named_file(explicit):
    given = ("proxy.invalid:443",)
    found = resolve(endpoints=given, config=Path("cluster.toml"), explicit=explicit)
    assert found == (given, FROM_FILE)


@pytest.mark.parametrize("endpoint", [NODE, "localhost:7101", "https://127.0.0.1:9"])
def test_endpoints_keep_the_credentials_of_the_default_file(endpoint):
    assert resolve(endpoints=(endpoint,)) == ((endpoint,), FROM_FILE)


def test_the_default_file_is_not_used_for_another_cluster():
    assert resolve(endpoints=("127.0.0.1:9",))[1] == {"token": ""}


def test_an_invalid_file_does_not_block_given_endpoints(capsys):
    Path("cluster.toml").write_text("nonsense")
    assert resolve(endpoints=(NODE,), config=Path("cluster.toml"))[0] == (NODE,)
    assert "cluster.toml is not used" in capsys.readouterr().err


@pytest.mark.parametrize("endpoints", [(), (NODE,)])
@pytest.mark.parametrize("name", FROM_FILE)
def test_one_credential_replaces_only_itself(name, endpoints):
    value = "other" if name == "token" else Path("other")
    assert resolve(endpoints=endpoints, **{name: value})[1] == FROM_FILE | {name: "other"}


def test_a_key_is_kept_with_the_certificate_of_a_node():
    Path("anna.crt").rename("n1.crt")
    assert resolve(key=Path("other"))[1] == FROM_FILE | {"cert": "n1.crt", "key": "other"}


def test_the_ca_of_a_node_may_have_its_name():
    Path("cluster.toml").write_text(FILE.replace("ca.crt", "{node}-ca.crt"))
    Path("n1-ca.crt").touch()
    assert resolve()[1]["ca"] == "n1-ca.crt"


def test_a_certificate_without_a_ca_is_reported(capsys):
    Path("cluster.toml").unlink()
    resolve(cert=Path("anna.crt"))
    assert "--ca" in capsys.readouterr().err


def test_group_set_does_not_turn_zero_slots_into_the_default(coordctl, node):
    assert coordctl("group", "set", "payments", "--slots", "0").exit_code == 2
    assert node.requests == []
