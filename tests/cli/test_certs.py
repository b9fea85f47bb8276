"""From nothing to a cluster that speaks TLS and knows who asks, with `certs` alone."""

from pathlib import Path

import grpc
import pytest

from coord.config.certs import find_problems

CERTS = Path("certs")
PROOF = "--ca certs/ca.crt --cert certs/anna.crt --key certs/anna.key"


@pytest.fixture
def secured_node(coordctl, node):
    """Made with the commands that the help names; asks for client certificates."""
    assert coordctl("certs", "init").exit_code == 0
    assert coordctl("certs", "issue", "n1", "--host", "127.0.0.1").exit_code == 0
    assert coordctl("certs", "issue", "anna", "--client").exit_code == 0
    pair = ((CERTS / "n1.key").read_bytes(), (CERTS / "n1.crt").read_bytes())
    ca = (CERTS / "ca.crt").read_bytes()
    credentials = grpc.ssl_server_credentials([pair], ca, require_client_auth=True)
    secured = type(node)(credentials)
    yield secured
    secured.stop()


def test_with_a_certificate_the_cluster_answers(coordctl, secured_node) -> None:
    result = coordctl("-e", secured_node.endpoint, *PROOF.split(), "status")
    assert result.exit_code == 0


def test_without_one_it_says_what_is_missing(coordctl, secured_node) -> None:
    plain = coordctl("-e", secured_node.endpoint, "status", "--timeout", "2s")
    assert plain.exit_code == 4
    assert "--ca" in plain.stderr
    nameless = coordctl("-e", secured_node.endpoint, "--ca", "certs/ca.crt", "status")
    assert nameless.exit_code == 4
    assert "--cert" in nameless.stderr


def test_a_strangers_cluster_is_not_trusted(coordctl, secured_node) -> None:
    coordctl("certs", "init", "--dir", "other")
    result = coordctl("-e", secured_node.endpoint, "--ca", "other/ca.crt", "status")
    assert result.exit_code == 4
    assert "its certificate is not of --ca" in result.stderr


def test_a_certificate_of_another_authority_opens_nothing(coordctl, secured_node) -> None:
    coordctl("certs", "init", "--dir", "other")
    coordctl("certs", "issue", "anna", "--client", "--dir", "other")
    proof = "--ca certs/ca.crt --cert other/anna.crt --key other/anna.key"
    result = coordctl("-e", secured_node.endpoint, *proof.split(), "status")
    assert result.exit_code == 4
    assert "of its own authority" in result.stderr


def test_plain_text_nodes_are_told_apart(coordctl, node) -> None:
    coordctl("certs", "init")
    result = coordctl("--ca", "certs/ca.crt", "status")
    assert "plain text" in result.stderr


def test_an_authority_is_never_replaced_by_accident(coordctl) -> None:
    coordctl("certs", "init")
    before = (CERTS / "ca.key").read_bytes()
    assert coordctl("certs", "init").exit_code == 2
    assert (CERTS / "ca.key").read_bytes() == before


def test_a_missing_file_is_named(coordctl) -> None:
    result = coordctl("--ca", "nowhere.crt", "status")
    assert result.exit_code == 2
    assert "nowhere.crt" in result.stderr


def test_a_node_without_addresses_is_asked_for_them(coordctl) -> None:
    coordctl("certs", "init")
    result = coordctl("certs", "issue", "n1")
    assert result.exit_code == 2
    assert "--host" in result.stderr


def test_a_renewed_certificate_says_the_same(coordctl, secured_node) -> None:
    before = (CERTS / "n1.crt").read_bytes(), (CERTS / "anna.key").read_bytes()
    for name in ("n1", "anna"):
        assert coordctl("certs", "renew", name).exit_code == 0
    assert before[0] != (CERTS / "n1.crt").read_bytes()
    assert before[1] != (CERTS / "anna.key").read_bytes()
    keys = (CERTS / "n1.key").read_bytes()
    found = find_problems(
        (CERTS / "ca.crt").read_bytes(),
        (CERTS / "n1.crt").read_bytes(),
        keys,
        names=["n1", "127.0.0.1"],
    )
    assert found == []
    assert coordctl("-e", secured_node.endpoint, *PROOF.split(), "status").exit_code == 0
    assert coordctl("certs", "renew", "n9").exit_code == 2


CONFIG = """
[cluster]
name = "shop"
[[node]]
name = "n1"
peer = "127.0.0.1:1"
api = "{api}"
http = "127.0.0.1:2"
[security]
ca = "certs/ca.crt"
cert = "certs/{{node}}.crt"
key = "certs/{{node}}.key"
[client]
cert = "certs/anna.crt"
key = "certs/anna.key"
"""


def test_on_a_node_where_no_operators_certificate_lies_its_own_will_do(
    coordctl, secured_node
) -> None:
    Path("cluster.toml").write_text(CONFIG.format(api=secured_node.endpoint))
    for name in ("anna.crt", "anna.key"):
        (CERTS / name).unlink()
    result = coordctl("--config", "cluster.toml", "status")
    assert result.exit_code == 0, result.output
