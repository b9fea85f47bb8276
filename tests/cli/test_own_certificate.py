"""`coordctl status` reads its own certificate as a node does, usually without `cryptography`."""

import sys

import pytest

from coord.api.v1.admin_pb2 import GetStatusResponse
from coord.cli.output.certificates import add_own_certificates
from coord.client.transport.tls_files import TlsFiles
from coord.config.cert_checks import client_expiry
from coord.config.certs import create_authority, issue, rotate_authority


@pytest.mark.parametrize("kind", ["client", "node"])
@pytest.mark.parametrize("trusted", ["its CA", "two CAs", "another CA of that name"])
def test_the_name_and_the_dates_are_those_that_a_node_finds(tmp_path, monkeypatch, kind, trusted):
    ca = create_authority(tmp_path, days=900)
    pair = issue(tmp_path, "alice", kind=kind, hosts=["db.example"] if kind == "node" else [])
    if trusted == "its CA":
        monkeypatch.setitem(sys.modules, "coord.config.cert_checks", None)
    elif trusted == "two CAs":
        rotate_authority(tmp_path)
    else:
        ca = create_authority(tmp_path / "other")
    files, response = TlsFiles.read(ca, *pair), GetStatusResponse()
    assert not files.find_problem()
    add_own_certificates(response, files)
    name, ends_s = client_expiry(files.ca, files.cert)
    assert {one.name for one in response.client_certificates} == {name}
    assert {one.kind: one.expires.seconds for one in response.client_certificates} == ends_s
