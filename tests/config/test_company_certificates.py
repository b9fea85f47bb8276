"""Files as other CAs and their tools write them, tried with both OpenSSL and gRPC."""

import ssl
from datetime import UTC, datetime
from functools import cache

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import PrivateFormat

import coord
from coord.client.transport.tls_files import TlsFiles
from coord.config import parse
from coord.config.chains import RemovedAuthorities
from coord.config.tls import load_identity
from coord.errors import ConfigError, InvalidArgument
from coord.server.rpc.transport import server_credentials
from coord.tls.names import covers, identifies_node
from coord.tls.openssl import handshake
from tests.support.pki import CLIENT, SERVER, authority, leaf

BOM = b"\xef\xbb\xbf"
PAST, FUTURE = (-9, -1), (1, 9)
ROOT, OTHER = authority("root"), authority("other")
MIDDLE = authority("middle", ROOT)
ISSUING = authority("issuing", MIDDLE)
NODE, DEEP = leaf(ROOT), leaf(ISSUING)
EXPIRED = authority("expired", days=PAST)


def reissued(ca, issuer=None, **options):
    name = ca.certificate.subject.rfc4514_string().removeprefix("CN=")
    return authority(name, issuer, key=ca.private_key, **options).pem


@cache
def rsa_node():
    return leaf(ROOT, key=rsa.generate_private_key(65537, 4096))


def files(node=NODE, *, ca=ROOT.pem, chain=b"", key=None):
    return ca, node.pem + chain, key or node.key


def each_file(change):
    return tuple(map(change, files(DEEP, ca=OTHER.pem + ROOT.pem, chain=ISSUING.pem + MIDDLE.pem)))


ACCEPTED = {
    "expired CA first": lambda: files(ca=EXPIRED.pem + ROOT.pem),
    "future CA first": lambda: files(ca=authority("next", days=FUTURE).pem + ROOT.pem),
    "duplicates": lambda: files(ca=ROOT.pem * 2),
    "expired copy first": lambda: files(ca=reissued(ROOT, days=PAST) + ROOT.pem),
    "expired copy last": lambda: files(ca=ROOT.pem + reissued(ROOT, days=PAST)),
    "future copy": lambda: files(ca=reissued(ROOT, days=FUTURE) + ROOT.pem),
    "one subject, two keys": lambda: files(ca=authority("root").pem + ROOT.pem),
    "cross-signed in ca": lambda: files(ca=EXPIRED.pem + reissued(ROOT, EXPIRED) + ROOT.pem),
    "cross-signed in cert": lambda: files(ca=OTHER.pem, chain=reissued(ROOT, OTHER)),
    "text": lambda: each_file(
        lambda data: data.replace(b"-----BEGIN", "# Zürich\nBag Attributes\n-----BEGIN".encode())
    ),
    "CRLF": lambda: each_file(lambda data: data.replace(b"\n", b"\r\n")),
    "BOM": lambda: each_file(lambda data: data.replace(b"-----BEGIN", BOM + b"-----BEGIN")),
    "no last newline": lambda: each_file(bytes.strip),
    "trusted label": lambda: files(ca=ROOT.pem.replace(b" CERT", b" TRUSTED CERT")),
    "unordered chain": lambda: files(DEEP, chain=ROOT.pem + MIDDLE.pem + ISSUING.pem),
    "expired copy in chain": lambda: files(
        DEEP, chain=reissued(ISSUING, MIDDLE, days=PAST) + ISSUING.pem + MIDDLE.pem
    ),
    "intermediates in ca": lambda: files(DEEP, ca=ROOT.pem + ISSUING.pem + MIDDLE.pem),
    "intermediate as anchor": lambda: files(DEEP, ca=ISSUING.pem),
    "anchor also in chain": lambda: files(DEEP, ca=MIDDLE.pem, chain=ISSUING.pem + MIDDLE.pem),
    "one file": lambda: (ROOT.pem, NODE.key + NODE.pem, NODE.key + NODE.pem),
    "SEC 1": lambda: files(
        key=b"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
        + NODE.key_as(PrivateFormat.TraditionalOpenSSL)
    ),
    "P-384": lambda: files(leaf(ROOT, key=ec.generate_private_key(ec.SECP384R1()))),
    "RSA 4096": lambda: files(rsa_node()),
    "PKCS 1": lambda: files(rsa_node(), key=rsa_node().key_as(PrivateFormat.TraditionalOpenSSL)),
    "no subject": lambda: files(leaf(ROOT, "")),
    "no usages": lambda: files(leaf(ROOT, usages=())),
    "upper case": lambda: files(leaf(ROOT, hosts=["N1", "127.0.0.1"])),
}
REFUSED = {
    "is encrypted.*openssl pkey": lambda: files(key=NODE.key_as(PrivateFormat.PKCS8, b"x")),
    "`key` is encrypted": lambda: files(key=NODE.key_as(PrivateFormat.TraditionalOpenSSL, b"x")),
    "lacks clientAuth": lambda: files(leaf(ROOT, usages=[SERVER])),
    "lacks serverAuth": lambda: files(leaf(ROOT, usages=[CLIENT])),
    "add its issuer 'CN=issuing'": lambda: files(DEEP),
    "'CN=expired' in `ca` expired on": lambda: files(leaf(EXPIRED), ca=ROOT.pem + EXPIRED.pem),
    "'CN=middle' in `cert` expired on": lambda: files(
        leaf(MIDDLE), chain=reissued(MIDDLE, ROOT, days=PAST)
    ),
    "must come first": lambda: (ROOT.pem, ISSUING.pem + DEEP.pem, DEEP.key),
    "no host in its subjectAltName": lambda: files(leaf(ROOT, hosts=())),
    "only RSA, ECDSA": lambda: files(leaf(ROOT, key=ed25519.Ed25519PrivateKey.generate())),
    "does not belong": lambda: files(key=rsa_node().key),
    "damaged certificate": lambda: files(ca=ROOT.pem[:100] + ROOT.pem[164:]),
}


def write(folder, contents):
    paths = [folder / name for name in ("ca.pem", "cert.pem", "key.pem")]
    for path, data in zip(paths, contents, strict=True):
        path.write_bytes(data)
    return paths


def load(folder, contents, name="n1"):
    ca, cert, key = write(folder, contents)
    config = parse(
        f'[cluster]\nname = "c"\n[[node]]\nname = "{name}"\npeer = "127.0.0.1:1"\n'
        f'api = "127.0.0.1:2"\nhttp = "127.0.0.1:3"\n'
        f'[security]\nca = "{ca}"\ncert = "{cert}"\nkey = "{key}"\n',
        folder / "cluster.toml",
    )
    return load_identity(config, name)


@pytest.mark.slow
@pytest.mark.parametrize("case", ACCEPTED)
async def test_files_work_on_every_port(tmp_path, case):
    identity = load(tmp_path, ACCEPTED[case]())
    server_context, client_context = identity.peer_contexts()
    client_context.check_hostname = False
    handshake(client_context, server_context)
    handshake(client_context, identity.http_context(request_cert=True))

    async def echo(request, context):
        return request

    server = grpc.aio.server()
    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", methods)])
    credentials = server_credentials(lambda: identity, require_client_cert=True)
    port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    tls = coord.Tls(ca=identity.ca_file, cert=identity.cert_file, key=identity.key_file)
    try:
        async with grpc.aio.secure_channel(f"127.0.0.1:{port}", tls.credentials()) as channel:
            assert await channel.unary_unary("/test/Echo")(b"hello", timeout=30) == b"hello"
    finally:
        await server.stop(None)
    assert TlsFiles.read(tls.ca, tls.cert, tls.key).find_problem() == ""


@pytest.mark.slow
@pytest.mark.parametrize("reason", REFUSED)
def test_unusable_files_are_refused_with_the_reason(tmp_path, reason):
    with pytest.raises(ConfigError, match=reason):
        load(tmp_path, REFUSED[reason]())


def test_an_intermediate_anchor_does_not_trust_its_siblings(tmp_path):
    server, _ = load(tmp_path, files(DEEP, ca=ISSUING.pem)).peer_contexts()
    sibling = files(leaf(MIDDLE), ca=ISSUING.pem + MIDDLE.pem, chain=MIDDLE.pem + ROOT.pem)
    _, client = load(tmp_path, sibling).peer_contexts()
    client.check_hostname = False
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(client, server)


def test_expiry_counts_only_what_the_node_depends_on(tmp_path):
    root = authority("root", days=(-1, 300))
    middle = authority("middle", root, days=(-1, 200))
    unused = EXPIRED.pem + authority("soon", days=(-1, 2)).pem + reissued(root, days=(-1, 3))
    node = leaf(middle, days=(-1, 100))
    expires = load(tmp_path, files(node, ca=unused + root.pem, chain=middle.pem)).expires
    days = {kind: (end - datetime.now(UTC)).days for kind, end in expires.items()}
    assert days == {"node": 99, "chain": 199, "ca": 299}


def test_a_wildcard_names_nodes_only_if_the_nodes_use_it(tmp_path):
    name, wildcard = "n1.coord.example.com", "*.coord.example.com"
    shared = load(tmp_path, files(leaf(ROOT, hosts=[wildcard, "127.0.0.1"])), name)
    own = load(tmp_path, files(leaf(ROOT, hosts=[name, wildcard, "127.0.0.1"])), name)
    assert identifies_node([wildcard], "n2.coord.example.com", shared.node_wildcard)
    assert not identifies_node([wildcard], "n2.coord.example.com", own.node_wildcard)


def test_names_are_compared_as_clients_do():
    assert covers(["*.example.com"], "A.example.com")
    assert covers(["fd00::1"], "fd00:0::0001")
    assert not covers(["*.example.com"], "a.b.example.com")
    assert not covers(["*.0.0.1"], "10.0.0.1")


def test_a_client_learns_why_its_files_cannot_work(tmp_path):
    def problem(contents):
        return TlsFiles.read(*write(tmp_path, contents)).find_problem()

    assert problem(files(leaf(ROOT, hosts=(), usages=[CLIENT]))) == ""
    assert "clientAuth" in problem(files(leaf(ROOT, usages=[SERVER])))
    assert "expired" in problem(files(leaf(ROOT, days=PAST)))
    assert "does not belong" in problem(files(key=DEEP.key))
    with pytest.raises(InvalidArgument, match=r"key\.pem is encrypted"):
        problem(files(key=NODE.key_as(PrivateFormat.PKCS8, b"x")))


def test_a_client_needs_no_key_file_if_the_certificate_file_has_the_key(tmp_path):
    ca, cert, _ = write(tmp_path, files(chain=NODE.key))
    assert TlsFiles.read(ca, cert, None).key == NODE.key


def test_chains_that_depend_on_a_removed_ca_are_recognized():
    chain = DEEP.pem + ISSUING.pem + MIDDLE.pem
    removed = RemovedAuthorities(ROOT.pem + OTHER.pem, OTHER.pem, None)
    assert removed.issued(chain)
    assert not removed.issued(chain + reissued(ROOT, OTHER))
    assert not removed.issued(leaf(OTHER).pem)
    assert RemovedAuthorities(OTHER.pem, OTHER.pem + EXPIRED.pem, removed).issued(chain)
    assert not RemovedAuthorities(OTHER.pem, ROOT.pem, removed).issued(chain)
    assert not RemovedAuthorities(ROOT.pem, reissued(ROOT), None).grew
