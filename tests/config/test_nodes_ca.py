"""A database's certificate does not pass for that of a node on its host."""

import ssl

import grpc
import pytest

import coord
from coord.config import certs
from coord.config.chains import parse
from coord.config.tls import TlsIdentity
from coord.tls import openssl, pem
from coord.tls.nodes_ca import trusted_for_nodes
from tests.support import pki

HOSTS = ["127.0.0.1"]


def issue_both(folder):
    certs.issue(folder, "n1", hosts=HOSTS)
    certs.issue(folder, "db", kind="server", hosts=HOSTS)


def pair(folder, name):
    return [(folder / f"{name}.{end}").read_bytes() for end in ("crt", "key")]


def connect(client, folder, name):
    cert, key = pair(folder, name)
    client.check_hostname = False
    openssl.handshake(client, openssl.create_context(server=True, cert=cert, key=key))


async def accepted(folder):
    """Each server sends all CAs along, as one does that has them for its own clients."""
    names, ca = [], folder / "ca.crt"
    for name in ("n1", "db"):
        (cert, key), server = pair(folder, name), grpc.aio.server()
        own = grpc.ssl_server_credentials([(key, cert + ca.read_bytes())])
        address = f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', own)}"
        await server.start()
        try:
            async with grpc.aio.secure_channel(address, coord.Tls(ca=ca).credentials()) as channel:
                code = await channel.unary_unary("/test/Call")(b"", timeout=30).code()
        finally:
            await server.stop(None)
        if code is grpc.StatusCode.UNIMPLEMENTED:
            names.append(name)
    return names


@pytest.mark.slow
async def test_an_earlier_ca_keeps_working_and_a_rotation_separates_the_two(tmp_path):
    earlier = pki.authority("coord authority")
    (tmp_path / "ca.crt").write_bytes(earlier.pem)
    (tmp_path / "ca.key").write_bytes(earlier.key)
    issue_both(tmp_path)
    for before in (["n1", "db"], ["n1"]):
        assert await accepted(tmp_path) == before
        certs.rotate_authority(tmp_path)
        assert await accepted(tmp_path) == before
        for name in certs.issued_names(tmp_path):
            certs.renew(tmp_path, name)
        assert await accepted(tmp_path) == ["n1"]
        assert len(parse(certs.retire_authority(tmp_path).read_bytes())) == 2


@pytest.mark.parametrize("name", ["n1", "db"])
def test_other_programs_verify_both_with_the_file_or_its_first_certificate(tmp_path, name):
    ca = certs.create_authority(tmp_path).read_bytes()
    issue_both(tmp_path)
    for trusted in (ca, pem.certificates(ca)[0].pem):
        client = ssl.create_default_context(cadata=trusted.decode())
        client.verify_flags = ssl.VERIFY_X509_STRICT
        connect(client, tmp_path, name)


def test_a_node_refuses_it_for_a_peer(tmp_path):
    ca = certs.create_authority(tmp_path)
    issue_both(tmp_path)
    _, client = TlsIdentity(ca, ca, ca, ca.read_bytes(), *pair(tmp_path, "n1")).peer_contexts()
    connect(client, tmp_path, "n1")
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(client, tmp_path, "db")


def test_another_ca_with_the_same_name_stays_trusted(tmp_path):
    other = pki.authority("coord authority").pem
    assert other in trusted_for_nodes(certs.create_authority(tmp_path).read_bytes() + other)


def test_a_node_cannot_use_a_certificate_that_clients_would_refuse(tmp_path):
    ca = certs.create_authority(tmp_path).read_bytes()
    node = pki.leaf(pki.load_authority(tmp_path))
    [problem] = certs.find_problems(ca, node.pem, node.key, names=["n1"])
    assert "nodes' CA" in problem
