"""`coordctl certs`, and connecting to a node with mutual TLS."""

from pathlib import Path

import grpc
import pytest

from coord.config.certs import find_problems

CERTS = Path("certs")
TLS_OPTIONS = "--ca certs/ca.crt --cert certs/anna.crt --key certs/anna.key"


@pytest.fixture
def secured_node(coordctl, node):
    """A node that requires client certificates, set up with the commands from the help text."""
    assert coordctl("certs", "init").exit_code == 0
    assert coordctl("certs", "issue", "n1", "--host", "127.0.0.1").exit_code == 0
    assert coordctl("certs", "issue", "anna", "--client").exit_code == 0
    pair = ((CERTS / "n1.key").read_bytes(), (CERTS / "n1.crt").read_bytes())
    ca = (CERTS / "ca.crt").read_bytes()
    credentials = grpc.ssl_server_credentials([pair], ca, require_client_auth=True)
    secured = type(node)(credentials)
    yield secured
    secured.stop()


def test_client_certificate_is_accepted(coordctl, secured_node) -> None:
    result = coordctl("-e", secured_node.endpoint, *TLS_OPTIONS.split(), "status")
    assert result.exit_code == 0


def test_error_names_the_missing_tls_options(coordctl, secured_node) -> None:
    plain = coordctl("-e", secured_node.endpoint, "status", "--timeout", "2s")
    assert plain.exit_code == 4
    assert "--ca" in plain.stderr
    anonymous = coordctl("-e", secured_node.endpoint, "--ca", "certs/ca.crt", "status")
    assert anonymous.exit_code == 4
    assert "--cert" in anonymous.stderr


def test_node_certificate_from_another_ca_is_rejected(coordctl, secured_node) -> None:
    coordctl("certs", "init", "--dir", "other")
    result = coordctl("-e", secured_node.endpoint, "--ca", "other/ca.crt", "status")
    assert result.exit_code == 4
    assert "could not be verified with --ca" in result.stderr


def test_client_certificate_from_another_ca_is_rejected(coordctl, secured_node) -> None:
    coordctl("certs", "init", "--dir", "other")
    coordctl("certs", "issue", "anna", "--client", "--dir", "other")
    options = "--ca certs/ca.crt --cert other/anna.crt --key other/anna.key"
    result = coordctl("-e", secured_node.endpoint, *options.split(), "status")
    assert result.exit_code == 4
    assert "not signed by the cluster's CA" in result.stderr
    assert "next:  check --ca" in result.stderr


def test_error_identifies_a_node_without_tls(coordctl, node) -> None:
    coordctl("certs", "init")
    result = coordctl("--ca", "certs/ca.crt", "status")
    assert "does not use TLS" in result.stderr


def test_init_does_not_overwrite_a_ca(coordctl) -> None:
    coordctl("certs", "init")
    before = (CERTS / "ca.key").read_bytes()
    assert coordctl("certs", "init").exit_code == 2
    assert (CERTS / "ca.key").read_bytes() == before


def test_a_missing_file_is_named(coordctl) -> None:
    result = coordctl("--ca", "nowhere.crt", "status")
    assert result.exit_code == 2
    assert "nowhere.crt" in result.stderr


def test_node_certificate_requires_a_host(coordctl) -> None:
    coordctl("certs", "init")
    result = coordctl("certs", "issue", "n1")
    assert result.exit_code == 2
    assert "--host" in result.stderr


def test_renewal_keeps_identity_and_hosts(coordctl, secured_node) -> None:
    before = (CERTS / "n1.crt").read_bytes(), (CERTS / "anna.key").read_bytes()
    for name in ("n1", "anna"):
        assert coordctl("certs", "renew", name).exit_code == 0
    assert before[0] != (CERTS / "n1.crt").read_bytes()
    assert before[1] != (CERTS / "anna.key").read_bytes()
    keys = (CERTS / "n1.key").read_bytes()
    problems = find_problems(
        (CERTS / "ca.crt").read_bytes(),
        (CERTS / "n1.crt").read_bytes(),
        keys,
        names=["n1", "127.0.0.1"],
    )
    assert problems == []
    assert coordctl("-e", secured_node.endpoint, *TLS_OPTIONS.split(), "status").exit_code == 0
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


def test_node_certificate_is_the_fallback_for_a_missing_client_certificate(
    coordctl, secured_node
) -> None:
    Path("cluster.toml").write_text(CONFIG.format(api=secured_node.endpoint))
    for name in ("anna.crt", "anna.key"):
        (CERTS / name).unlink()
    result = coordctl("--config", "cluster.toml", "status")
    assert result.exit_code == 0, result.output


def test_a_rotation_cannot_skip_a_step(coordctl) -> None:
    coordctl("certs", "init")
    coordctl("certs", "issue", "anna", "--client")
    first = (CERTS / "ca.key").read_bytes()
    assert "no old CA" in coordctl("certs", "retire").stderr
    assert coordctl("certs", "rotate").exit_code == 0
    assert "not finished" in coordctl("certs", "rotate").stderr
    assert "anna" in coordctl("certs", "retire").stderr
    assert coordctl("certs", "renew").exit_code == 2
    assert coordctl("certs", "renew", "--all").exit_code == 0
    assert coordctl("certs", "retire").exit_code == 0
    assert (CERTS / "ca.crt").read_text().count("BEGIN") == 2  # The root and its nodes' CA.
    assert [key.read_bytes() for key in CERTS.glob("previous/*.key")] == [first]


def test_a_key_of_another_certificate_is_named(coordctl, secured_node) -> None:
    options = TLS_OPTIONS.replace("anna.key", "n1.key").split()
    result = coordctl("-e", secured_node.endpoint, *options, "status", "--timeout", "1s")
    assert result.exit_code == 4
    assert "`key` does not belong to `cert`" in result.stderr
