"""What the callers of a pool get from each other, and what the router reports of their secrets."""

import asyncio
import os
import signal
from contextlib import suppress
from dataclasses import replace

import psycopg
import pytest

from coord.router.pgbouncer import _find_version
from coord.router.pgbouncer_config import MAIN_FILE, Configuration
from coord.router.pgbouncer_secrets import accepts
from tests.support.fencing.postgres import program
from tests.support.pgbouncer import PASSWORD, make_settings, server, start, value
from tools.polling import eventually

__all__ = ["server", "start"]

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy", "pgbouncer", "postgres")]

ONE_CONNECTION = "default_pool_size = 1\n"
PID = "SELECT pg_backend_pid()"
STATE = """
SELECT ARRAY[current_user::text, current_setting('search_path'), current_setting('TimeZone'),
    current_setting('exit_on_error'), current_setting('statement_timeout')]
  || ARRAY(SELECT name FROM pg_prepared_statements)
  || ARRAY(SELECT name FROM pg_cursors)
  || ARRAY(SELECT mode FROM pg_locks WHERE locktype = 'advisory')
  || ARRAY(SELECT relname::text FROM pg_class WHERE relnamespace = pg_my_temp_schema())
"""
CHANGES = """
SET search_path = mine; SET TimeZone = 'Asia/Tokyo'; PREPARE p AS SELECT 1;
DECLARE c CURSOR WITH HOLD FOR SELECT 1; SELECT pg_advisory_lock(1); CREATE TEMP TABLE t ();
SET ROLE other
"""


@pytest.fixture
def serve(server, start):
    async def serve(*users, **more):
        proxy = await start(*users, **more)
        await proxy.send_to(server.first)
        return proxy

    return serve


def reports(proxy, text):
    return eventually(lambda: text in " ".join(map(str, proxy.warnings())))


@pytest.mark.parametrize(
    "config",
    [
        "",
        "server_check_delay = 30\nserver_check_query = ;\nserver_reset_query_always = 0",
        "server_reset_query = SELECT 1\nserver_reset_query_always = 1",
        "server_reset_query =\n[users]\nshop = pool_mode=session",
        "pool_mode = statement",
    ],
)
async def test_nothing_of_a_session_reaches_the_next_caller(server, serve, config):
    server.sql("GRANT other TO shop")
    proxy = await serve(config=ONE_CONNECTION + config)
    before = await proxy.ask(STATE), await proxy.ask(PID)
    async with await proxy.connect() as caller:
        await caller.execute(CHANGES)
    assert (await proxy.ask(STATE), await proxy.ask(PID)) == before


async def test_a_callers_timeouts_do_not_prevent_the_reset(server, serve):
    proxy = await serve(config=ONE_CONNECTION)
    async with await proxy.connect() as caller:
        await caller.execute("CREATE TEMP TABLE slow (); SET lock_timeout = '10ms'")
    with server.connect() as admin:
        table = server.sql("SELECT oid::regclass::text FROM pg_class WHERE relname = 'slow'")
        admin.execute(f"BEGIN; LOCK {table}")  # The reset cannot drop it.
        query = asyncio.create_task(proxy.ask("SHOW lock_timeout"))
        await eventually(lambda: "due to lock timeout" in (server.folder / "log").read_text())
    assert await query == "0"


async def test_the_reset_keeps_the_defaults_of_a_role(server, serve):
    server.sql(f"CREATE ROLE clerk LOGIN PASSWORD '{PASSWORD}' IN ROLE other")
    for setting in ("role = other", "search_path = mine", "statement_timeout = '1min'"):
        server.sql(f"ALTER ROLE clerk SET {setting}")
    proxy = await serve(server.auth_line("clerk"), config=ONE_CONNECTION)
    for _ in range(2):
        user, path, _, _, timeout = await proxy.ask(STATE, user="clerk")
        assert (user, path, timeout) == ("other", "mine", "1min")


async def test_a_dump_leaves_the_search_path_alone(serve):
    proxy = await serve(config=ONE_CONNECTION)
    before = await proxy.ask(STATE)
    login = f"postgres://shop:{PASSWORD}@127.0.0.1:{proxy._settings.port}/postgres"
    dump = await asyncio.create_subprocess_exec(program("pg_dump"), login)
    assert await dump.wait() == 0
    assert await proxy.ask(STATE) == before


async def test_a_prepared_statement_is_the_callers_own_or_an_error(serve):
    proxy = await serve(config=ONE_CONNECTION)
    async with await proxy.connect() as one, await proxy.connect() as two:
        for number, caller in enumerate((one, two)):
            await asyncio.to_thread(caller.pgconn.prepare, b"same", b"SELECT %d" % number)
        for number, caller in [*enumerate((one, two))] * 2:
            result = await asyncio.to_thread(caller.pgconn.exec_prepared, b"same", [])
            if proxy._version >= (1, 22):
                assert result.get_value(0, 0) == b"%d" % number
            else:
                assert b"does not exist" in result.error_message


@pytest.mark.parametrize(
    ("minor", "config", "enabled"), [(21, "max_prepared_statements = 9", False), (22, "", True)]
)
def test_statements_are_tracked_where_the_reset_allows_it(tmp_path, minor, config, enabled):
    files = Configuration(make_settings(tmp_path, config=config)).render("a:1", {}, (1, minor))
    assert (b"max_prepared_statements" in files[MAIN_FILE]) == enabled


async def test_a_start_up_option_is_honoured_or_refused(serve, monkeypatch):
    proxy = await serve(config="ignore_startup_parameters = geqo")
    with pytest.raises(psycopg.OperationalError, match="unsupported startup parameter"):
        await proxy.connect(options="-c search_path=mine")
    monkeypatch.setenv("PGTZ", "Asia/Tokyo")
    monkeypatch.setenv("PGGEQO", "off")
    async with await proxy.connect() as caller:
        assert [await value(caller, "SHOW TimeZone") for _ in range(3)] == ["Asia/Tokyo"] * 3


async def test_a_parameter_that_cannot_be_tracked_is_refused_or_reported(server, serve, tmp_path):
    if await _find_version(tmp_path) < (1, 20):
        pytest.skip("this PgBouncer has no track_extra_parameters")
    proxy = await serve(config="track_extra_parameters = search_path, role")
    with pytest.raises(psycopg.OperationalError, match="unsupported startup parameter"):
        await proxy.connect(options="-c role=other")
    if await proxy.ask("SHOW search_path", options="-c search_path=mine") != "mine":
        await reports(proxy, "does not report search_path")


async def test_a_lost_notification_is_reported(server, serve):
    proxy = await serve(config=ONE_CONNECTION)
    async with await proxy.connect() as caller:
        await caller.execute("LISTEN news")
        server.sql("NOTIFY news")
        await reports(proxy, "uses LISTEN")
    assert await proxy.ask("SELECT count(*) FROM pg_listening_channels()") == 0


async def test_a_notification_during_the_reset_gives_nobody_another_answer(server, serve):
    proxy = await serve(config=ONE_CONNECTION)
    async with await proxy.connect() as listener, await proxy.connect() as caller:
        pid = await value(listener, PID)
        await listener.execute("LISTEN news; CREATE TEMP TABLE late ()")
        table = server.sql("SELECT oid::regclass::text FROM pg_class WHERE relname = 'late'")
        with server.connect() as admin:
            admin.execute(f"BEGIN; LOCK {table}")  # The reset ends well after the notification.
            os.kill(pid, signal.SIGSTOP)
            try:
                server.sql("NOTIFY news")
                query = asyncio.create_task(value(caller, "SELECT 7"))
                await eventually(proxy._count_waiting)
            finally:
                os.kill(pid, signal.SIGCONT)
            await eventually(lambda: server.sql("SELECT count(*) FROM pg_locks WHERE NOT granted"))
        with suppress(psycopg.OperationalError, psycopg.errors.UndefinedObject):  # The reset's.
            assert await query == 7
    assert await proxy.ask("SELECT 8") == 8


async def test_a_transaction_does_not_go_to_a_server_that_has_just_frozen(server, serve):
    proxy = await serve(config=ONE_CONNECTION)
    async with await proxy.connect() as caller:
        os.kill(pid := await value(caller, PID), signal.SIGSTOP)
        try:
            query = asyncio.create_task(value(caller))
            await eventually(proxy._count_waiting)
            await proxy.send_to(server.second)
            assert await query == "127.0.0.2"
        finally:
            os.kill(pid, signal.SIGCONT)


async def test_a_secret_is_reported_for_as_long_as_a_move_would_fail(server, serve, tmp_path):
    other = server.auth_line("other")
    proxy = await serve(other + server.auth_line("shop"))
    async with await proxy.connect() as kept:
        server.sql(f"ALTER ROLE shop PASSWORD '{PASSWORD}'")
        await reports(proxy, "the secret of shop in the users file is stale")
        assert await value(kept) == "127.0.0.1"
        (tmp_path / "users").write_text(other + server.auth_line("shop"))
        await reports(proxy, "cannot use the new secret of shop yet")

        async def logs_in():
            await (await proxy.connect()).close()
            return not proxy.warnings()

        await eventually(logs_in)
        await proxy.send_to(server.second)
        assert await value(kept) == "127.0.0.2"
    (tmp_path / "users").write_text(f'"shop" "{PASSWORD}"')
    await reports(proxy, "still uses the former SCRAM secret of shop")


@pytest.mark.parametrize("sslmode", ["disable", "verify-ca"])
@pytest.mark.parametrize("kind", ["scram-sha-256", "md5", "plain"])
async def test_each_kind_of_secret_is_checked(server, tmp_path, kind, sslmode):
    (tmp_path / "ca").write_bytes(server.authority.pem)
    tls, name = {"sslmode": sslmode, "sslrootcert": str(tmp_path / "ca")}, f"{kind} {sslmode}"
    prefix = "SET password_encryption = md5;" * (kind == "md5")
    server.sql(f"{prefix} CREATE ROLE \"{name}\" LOGIN PASSWORD 'old'")
    secret = "old" if kind == "plain" else server.auth_line(name).split('"')[3]
    login = (tls, b"postgres", name.encode(), secret.encode())
    logged = (server.folder / "log").read_text()
    assert await accepts(server.first, *login) is True
    assert name not in (server.folder / "log").read_text().removeprefix(logged)
    assert await accepts(f"127.0.0.3:{server.port}", *login) is None
    server.sql(f"{prefix} ALTER ROLE \"{name}\" PASSWORD 'new'")
    assert await accepts(server.first, *login) is False


async def test_the_last_good_users_outlast_a_reload_and_a_restart(server, serve, tmp_path):
    proxy = await serve(f"\ufeff# The shop\r\n{server.auth_line('shop')}")
    assert await proxy.ask()
    assert proxy.warnings() == []
    (tmp_path / "users").write_text('"shop" "SCR')
    await proxy.prepare(replace(proxy._settings))
    await proxy.reload()
    await reports(proxy, "line 1")
    assert await proxy.ask()
    await proxy.stop()
    proxy = await serve('"shop" "SCR')
    await reports(proxy, "line 1")
    assert await proxy.ask()
