"""What a probe sends, and what it concludes from a scripted server's answers."""

import asyncio
import ssl

import pytest

from coord.router.logins_probe import (
    PG_TLS_REQUEST,
    PROXY_LOCAL,
    Probe,
    probe_mysql,
    probe_postgres,
)

ADDRESS = "127.0.0.1:1"
TLS = b"<TLS>"


class Server:
    """Each connection gets the next answer and then ends. `received` has an item for each."""

    def __init__(self):
        self.answers, self.received = [], []

    async def connect(self, host, port):
        reader = asyncio.StreamReader()
        reader.feed_data(self.answers.pop(0))
        reader.feed_eof()
        self.received.append(b"")
        return reader, self

    def write(self, data):
        self.received[-1] += data

    async def start_tls(self, context):
        assert context.verify_mode == ssl.CERT_NONE
        self.write(TLS)

    def close(self):
        pass


@pytest.fixture
def server(monkeypatch):
    server = Server()
    monkeypatch.setattr(asyncio, "open_connection", server.connect)
    return server


def message(kind, body):
    return kind + (len(body) + 4).to_bytes(4) + body


def refusal(text, code=b"28000"):
    return message(b"E", b"C%s\0M%s\0\0" % (code, text))


TRUST, SCRAM = (message(b"R", code.to_bytes(4)) for code in (0, 10))
NO_RULE = refusal(b'no entry \xff for user "ident"')


@pytest.mark.parametrize(
    ("answers", "found"),
    [
        ([TRUST], Probe(admitted=True)),
        ([SCRAM, b"S" + TRUST], Probe(admitted=True)),
        ([SCRAM, b"N", TRUST], Probe(admitted=True)),
        ([refusal(b'Ident authentication failed for user "g"')], Probe(admitted=True)),
        ([NO_RULE, b"N", message(b"E", b"SFATAL\0\0"), b"N"], Probe(log_lines=2)),
    ],
)
async def test_postgres_admits_if_any_login_needs_no_secret(server, answers, found):
    server.answers += answers
    assert await probe_postgres(ADDRESS, ("g",)) == found


async def test_postgres_is_asked_for_each_name_and_for_replication_with_and_without_tls(server):
    server.answers += [SCRAM, b"S" + SCRAM] * 4
    assert await probe_postgres(ADDRESS, ("a", "b", "c")) == Probe(log_lines=0, encrypts=True)
    assert server.received == [
        start + message(b"", b"\0\3\0\0user\0%s\0\0" % login)
        for login in (b"a", b"b", b"c", b"c\0replication\0true")
        for start in (b"", PG_TLS_REQUEST + TLS)
    ]


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (refusal(b"full", b"53300"), "full"),
        (refusal(b"starting", b"57P03"), "starting"),
        (message(b"X", bytes(4)), "--protocol"),
        (b"R" + (10_000).to_bytes(4), "--protocol"),
        (b"", "closed"),
    ],
)
async def test_postgres_without_a_verdict_is_an_error(server, answer, error):
    server.answers.append(answer)
    with pytest.raises(ConnectionError, match=error):
        await probe_postgres(ADDRESS, ("g",))


def packet(number, body):
    return len(body).to_bytes(3, "little") + bytes([number]) + body


def greeting(version=b"11.8-MariaDB", flags=b"\xff\xf7"):
    return packet(0, b"\n" + version + bytes(14) + flags + bytes(3))


def failure(code, text=b"#"):
    return packet(2, b"\xff" + code.to_bytes(2, "little") + text)


OK = packet(2, bytes(7))
DENIED = failure(1045, b"Access denied for user 'u'@'nat.example'")


@pytest.mark.parametrize(
    ("answers", "found"),
    [
        ([greeting() + OK], Probe(admitted=True, proxy_header=True)),
        ([greeting(b"9.6") + OK], Probe(admitted=True)),
        ([greeting() + DENIED], Probe(proxy_header=True, seen_as="nat.example")),
        ([greeting() + failure(1130), greeting() + OK], Probe(admitted=True)),
        ([greeting(), greeting() + OK], Probe(admitted=True)),
        ([failure(1130, b"not allowed to connect to this MariaDB server")], Probe()),
        ([failure(1129)], Probe(blocked=True)),
    ],
)
async def test_only_mariadb_gets_a_header_and_only_until_it_rejects_one(server, answers, found):
    server.answers += answers
    assert await probe_mysql(ADDRESS, "u", header=True) == found
    assert server.received[-1].startswith(PROXY_LOCAL) == found.proxy_header
    assert TLS not in server.received[-1]


async def test_the_handshake_with_mysql_is_completed(server):
    switches = packet(3, b"\xfeclient_ed25519\0salt\0") + packet(5, b"\xfeother\0")
    server.answers.append(greeting(flags=b"\0\x08") + switches + OK)
    assert (await probe_mysql(ADDRESS, "u", header=False)).admitted
    start = bytes.fromhex("018a4800 00000100 21") + bytes(23)
    login = packet(1, start) + TLS + packet(2, start + b"u\0\0mysql_native_password\0")
    assert server.received == [login + packet(4, bytes(64)) + packet(6, b"") + packet(0, b"\1")]


@pytest.mark.parametrize(
    ("answer", "error"),
    [(failure(1040), "too many"), (packet(21, b""), "--protocol"), (greeting(), "closed")],
)
async def test_mysql_without_a_verdict_is_an_error(server, answer, error):
    server.answers.append(answer)
    with pytest.raises(ConnectionError, match=error):
        await probe_mysql(ADDRESS, "u", header=False)


async def test_a_silent_server_is_an_error(monkeypatch):
    monkeypatch.setattr("coord.router.logins_probe.TIMEOUT_S", 0.001)
    monkeypatch.setattr(asyncio, "open_connection", lambda *_: asyncio.Event().wait())
    with pytest.raises(TimeoutError):
        await probe_postgres(ADDRESS, ("g",))
