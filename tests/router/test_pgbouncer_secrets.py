"""Which secrets a router finds stale, with scripted answers of the primary."""

import asyncio
import hashlib
import re
import ssl
from collections import defaultdict
from unittest.mock import AsyncMock, Mock, call

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from coord.router import pgbouncer_secrets
from coord.router.logins_probe import PG_TLS_REQUEST
from coord.router.pgbouncer_secrets import UNUSED_ROUNDS, Secrets, accepts

ADDRESS, NO_TLS = "127.0.0.1:1", {"sslmode": "disable"}
SCRAM = b"SCRAM-SHA-256$4096:c2FsdA==$%s=:%s=" % (b"A" * 43, b"B" * 43)
MD5 = b"md5" + b"a" * 32


@pytest.fixture
def primary(monkeypatch):
    monkeypatch.setattr(pgbouncer_secrets, "PAUSE_S", 0)
    monkeypatch.setattr(pgbouncer_secrets, "accepts", verdicts := AsyncMock(return_value=True))
    return verdicts


def using(users):
    secrets = Secrets()
    secrets.use(users)
    return secrets


def warned(secrets):
    return "\n".join(one.message for one in secrets.warnings())


async def check(secrets, **counts):
    await secrets.check(ADDRESS, NO_TLS, [defaultdict(int, counts, user="ann", database="shop")])
    return warned(secrets)


async def test_a_secret_is_stale_until_it_is_accepted_or_replaced(primary):
    secrets = using({b"trusted": b"", b"ann": b"old"})
    for verdict, stale in ((False, True), (None, True), (True, False), (False, True)):
        primary.return_value = verdict
        assert ("of ann in the users file is stale" in await check(secrets, sv_idle=1)) == stale
    secrets.use({b"ann": b"old"})
    assert warned(secrets)
    secrets.use({b"ann": b"new"})
    assert not warned(secrets)
    primary.side_effect = lambda *_: secrets.use({b"ann": b"newer"}) or False
    assert not await check(secrets, sv_idle=1)


@pytest.mark.parametrize(
    ("names", "shown"), [(b"\xff b a", "\ufffd"), (b"a b c d", "c and 1 more")]
)
async def test_a_warning_names_three_users(primary, names, shown):
    primary.return_value = False
    assert f"of a, b, {shown} in" in await check(using(dict.fromkeys(names.split(), b"old")))


async def test_a_refused_user_is_tried_rarely_unless_it_has_connections(primary):
    secrets, primary.return_value = using({b"ann": b"s"}), None
    for number in range(1, UNUSED_ROUNDS + 1):
        await check(secrets)
        assert primary.call_count == 1 + (number == UNUSED_ROUNDS)
    primary.assert_called_with(ADDRESS, NO_TLS, b"postgres", b"ann", b"s")
    for column in ("sv_idle", "sv_used", "sv_tested"):
        primary.reset_mock()
        await check(secrets, sv_active=1, **{column: 1})
        primary.assert_called_once_with(ADDRESS, NO_TLS, b"shop", b"ann", b"s")


@pytest.mark.parametrize("logs_in", [False, True])
async def test_a_new_scram_secret_needs_a_login_while_earlier_callers_remain(primary, logs_in):
    secrets = using({b"ann": b"plain", b"removed": SCRAM})
    assert not await check(secrets, cl_active=1)
    for _ in range(2):
        secrets.use({b"ann": SCRAM})
        assert "new secret of ann yet" in await check(secrets, cl_active=1, cl_waiting=1)
    if logs_in:
        secrets.caller_logs_in("ann")
    assert not await check(secrets, cl_active=logs_in)


def test_a_password_in_place_of_a_used_scram_secret_needs_a_restart():
    secrets = using({b"ann": SCRAM, b"unused": SCRAM, b"plain": b"s", b"removed": SCRAM})
    for name in ("ann", "plain", "removed", "unknown"):
        secrets.caller_logs_in(name)
    secrets.use(dict.fromkeys((b"ann", b"unused", b"plain"), b"s"))
    assert warned(secrets).endswith("SCRAM secret of ann: restart the router")


@pytest.mark.parametrize(
    ("error", "verdict"), [(None, True), ("password authentication failed", False), ("down", None)]
)
async def test_a_password_is_checked_by_a_login(monkeypatch, error, verdict):
    connect = AsyncMock(side_effect=error and psycopg.OperationalError(error))
    monkeypatch.setattr(psycopg.AsyncConnection, "connect", connect)
    assert await accepts(ADDRESS, NO_TLS, b"shop", b"ann", b"s") is verdict
    assert conninfo_to_dict(*connect.call_args.args) == conninfo_to_dict(
        "host=127.0.0.1 hostaddr=127.0.0.1 port=1 dbname=shop user=ann password=s sslmode=disable"
    )


def message(kind, body):
    return kind + (len(body) + 4).to_bytes(4) + body


def asks(code, rest=b""):
    return message(b"R", code.to_bytes(4) + rest)


START, END = message(b"", b"\0\3\0\0user\0ann\0database\0shop\0\0"), message(b"X", b"")


@pytest.fixture
def compare(monkeypatch):
    """Returns the verdict, and what the server has received. None: it never answers."""

    async def compare(secret, answers, **tls):
        reader, sent = asyncio.StreamReader(), bytearray()
        if answers is not None:
            reader.feed_data(answers)
            reader.feed_eof()

        async def start_tls(context):
            sent.extend(f"<{context.verify_mode.name}>".encode())

        writer = Mock(write=sent.extend, start_tls=start_tls)
        monkeypatch.setattr(asyncio, "open_connection", AsyncMock(return_value=(reader, writer)))
        return await accepts(ADDRESS, NO_TLS | tls, b"shop", b"ann", secret), sent

    return compare


@pytest.mark.parametrize(
    ("secret", "answers", "verdict"),
    [
        (SCRAM, asks(10) + asks(11, b"r=x,s=c2FsdA==,i=4096"), True),
        (SCRAM, asks(10) + asks(11, b"r=x,s=bmV3,i=4096"), False),
        (SCRAM, asks(5, b"salt"), False),
        (SCRAM, asks(0), True),
        (SCRAM, message(b"E", b"SFATAL\0C28000\0\0"), None),
        (MD5, asks(10), False),
        (MD5, asks(5, b"salt") + message(b"E", b"SFATAL\0C28P01\0\0"), False),
        (MD5, b"", None),
    ],
    ids=["same salt", "new salt", "md5", "trust", "no rule", "scram", "wrong hash", "closed"],
)
async def test_a_hash_is_compared_with_what_the_server_asks(compare, secret, answers, verdict):
    assert (await compare(secret, answers))[0] is verdict


async def test_a_silent_server_gives_no_verdict(compare, monkeypatch):
    monkeypatch.setattr(pgbouncer_secrets, "TIMEOUT_S", 0.001)
    assert await compare(MD5, None) == (None, START)


async def test_the_answers_follow_the_protocol(compare):
    password = message(b"p", b"md5%s\0" % hashlib.md5(b"a" * 32 + b"salt").hexdigest().encode())
    assert await compare(MD5, asks(5, b"salt") + asks(0)) == (True, START + password + END)
    _, sent = await compare(SCRAM, asks(10))
    assert re.fullmatch(rb"p\0\0\0\x36SCRAM-SHA-256\0{4}\x20n,,n=,r=\w{24}", sent[len(START) :])


@pytest.mark.parametrize(
    ("mode", "answer", "verdict", "sent"),
    [
        ("require", b"S", True, b"<CERT_NONE>" + START + END),
        ("require", b"N", None, b""),
        ("prefer", b"N", True, START + END),
        ("allow", b"N", True, START + END),
    ],
)
async def test_nothing_is_sent_in_the_clear_if_tls_is_required(
    compare, mode, answer, verdict, sent
):
    assert await compare(MD5, answer + asks(0), sslmode=mode) == (verdict, PG_TLS_REQUEST + sent)


@pytest.mark.parametrize(
    ("files", "loads"),
    [
        ({}, [call.load_default_certs()]),
        (
            {"sslrootcert": "ca", "sslcert": "cert", "sslkey": "key"},
            [call.load_verify_locations("ca"), call.load_cert_chain("cert", "key", password="")],
        ),
    ],
)
async def test_the_server_is_verified_with_the_configured_files(compare, monkeypatch, files, loads):
    loader = Mock()
    for name in ("load_default_certs", "load_verify_locations", "load_cert_chain"):
        monkeypatch.setattr(ssl.SSLContext, name, getattr(loader, name))
    assert b"<CERT_REQUIRED>" in (await compare(MD5, b"S", sslmode="verify-ca", **files))[1]
    assert loader.mock_calls == loads
