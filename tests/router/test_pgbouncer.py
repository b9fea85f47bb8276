"""How a router that pools holds, drains and admits callers."""

import asyncio
import os
import signal
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest

from coord.errors import ConfigError
from coord.router.pgbouncer import LOGIN_DELAY_MS
from coord.router.pgbouncer_config import Configuration
from tests.support import pki
from tests.support.pgbouncer import PASSWORD, make_settings, server, start, value
from tests.support.ports import free_port
from tools.harness.processes import with_descendants
from tools.polling import eventually

__all__ = ["server", "start"]

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy", "pgbouncer", "postgres")]


async def test_callers_need_a_password_and_never_reach_the_console(server, start, tmp_path):
    users = f'{server.auth_line("shop")}"pgbouncer" "{PASSWORD}"\n'
    proxy = await start(users)
    await proxy.send_to(server.first)
    assert await proxy.ask("SELECT current_user") == "shop"
    for login in ({"password": "wrong"}, {"user": "other"}):
        with pytest.raises(psycopg.OperationalError, match="authentication failed"):
            await proxy.connect(**login)
    with pytest.raises(psycopg.OperationalError, match="login rejected"):
        await proxy.connect(user="coord-router", password="")
    for user in ("shop", "pgbouncer", "coord-router"):
        with pytest.raises(psycopg.OperationalError, match=r"not allowed|login rejected"):
            await proxy.connect(user=user, dbname="pgbouncer")
    assert (tmp_path / "pgbouncer").stat().st_mode & 0o777 == 0o700

    (tmp_path / "users").write_text(users + server.auth_line("other"))
    await eventually(lambda: proxy.ask(user="other"), ignoring=(psycopg.OperationalError,))


async def test_a_login_with_auth_query_and_tls_is_held_until_a_server_is_known(
    server, start, tmp_path
):
    leaf = pki.leaf(server.authority)
    for name, content in (("ca", server.authority.pem), ("crt", leaf.pem), ("key", leaf.key)):
        (tmp_path / name).write_bytes(content)
    config = """
        auth_user = pgbouncer
        client_tls_sslmode = require
        client_tls_cert_file = crt
        client_tls_key_file = key
        server_tls_sslmode = verify-ca
        server_tls_ca_file = ca
    """
    proxy = await start(f'"pgbouncer" "{PASSWORD}"\n', config=config)
    query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    tls = {"sslmode": "verify-full", "sslrootcert": str(tmp_path / "ca")}
    callers = [await proxy.held(query=query, user=user, **tls) for user in ("shop", "other")]
    await proxy.send_to(server.first)
    assert await asyncio.gather(*callers) == [True, True]
    with pytest.raises(psycopg.OperationalError, match=r"not allowed|login rejected"):
        await proxy.connect(dbname="pgbouncer")
    assert await proxy.ask() == "127.0.0.1"


async def test_a_drain_waits_for_open_transactions_and_a_move_ends_them(server, start):
    proxy = await start()
    await proxy.send_to(server.first)
    async with await proxy.connect() as kept, await proxy.connect() as slow:
        await slow.execute("BEGIN")
        assert await value(kept) == "127.0.0.1"
        await proxy.send_to()
        drain = asyncio.create_task(proxy.drain(server.first))
        await eventually(lambda: count_sessions(server) == 1)
        caller = await proxy.held()
        assert await value(slow) == "127.0.0.1"
        assert not drain.done()
        await slow.execute("COMMIT")
        await drain
        await proxy.send_to(server.first)  # The move was abandoned.
        assert await caller == "127.0.0.1"

        await slow.execute("BEGIN")
        await proxy.send_to(server.second)
        assert await value(kept) == "127.0.0.2"
        with pytest.raises(psycopg.OperationalError):
            await slow.execute("COMMIT")


async def test_others_are_served_while_a_move_waits_for_a_long_transaction(server, start):
    proxy = await start()
    await proxy.send_to(server.first)
    async with await proxy.connect() as slow, await proxy.connect() as later:
        await slow.execute("BEGIN")
        finish = asyncio.create_task(proxy.finish(server.first))
        assert await proxy.ask() == "127.0.0.1"
        await later.execute("BEGIN")
        assert not finish.done()
        await slow.execute("COMMIT")
        await asyncio.wait_for(finish, 20)


async def test_no_connection_to_a_frozen_server_outlasts_a_move(server, start):
    proxy = await start()
    await proxy.send_to(f"127.0.0.1:{free_port()}")
    caller = await proxy.held()
    await eventually(lambda: proxy._console.suspended)
    await asyncio.sleep(2 * LOGIN_DELAY_MS / 1000)  # HAProxy now retries the login.
    await proxy.send_to(server.first)
    await caller
    async with await proxy.connect() as retried, await proxy.connect() as abandoned:
        for connection in (retried, abandoned):
            await connection.execute("BEGIN")
        frozen = [await value(one, "SELECT pg_backend_pid()") for one in (retried, abandoned)]
        try:
            for pid in frozen:
                os.kill(pid, signal.SIGSTOP)
            await abandoned.close()
            await asyncio.wait_for(proxy.send_to(server.second), 20)
        finally:
            for pid in frozen:
                os.kill(pid, signal.SIGCONT)
        with pytest.raises(psycopg.OperationalError):
            await retried.execute("COMMIT")
    assert await proxy.ask() == "127.0.0.2"


async def test_a_cancel_request_is_not_held(server, start):
    proxy = await start()
    await proxy.send_to(server.first)
    async with await proxy.connect() as connection:
        query = asyncio.create_task(connection.execute("SELECT pg_sleep(20)"))
        sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        await eventually(lambda: server.sql(sleeping))
        await proxy.send_to()
        await connection.cancel_safe(timeout=10)
        with pytest.raises(psycopg.errors.QueryCanceled):
            await query


async def test_a_reload_keeps_the_callers_connections(server, start, tmp_path):
    proxy = await start()
    await proxy.send_to(server.first)
    async with await proxy.connect() as kept:
        (tmp_path / "extra.ini").write_text("[pgbouncer]\ndefault_pool_size = 7")
        await proxy.prepare(replace(proxy._settings, hold_timeout_ms=9000))
        await proxy.reload()

        async def applied():
            found = {row["key"]: row["value"] for row in await proxy._console.run("SHOW CONFIG")}
            return (found["default_pool_size"], found["query_wait_timeout"]) == ("7", "9")

        await eventually(applied)
        assert await value(kept) == "127.0.0.1"


def count_sessions(server):
    return server.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'")


async def test_callers_wait_while_the_server_rejects_logins(server, start):
    proxy = await start()
    await proxy.send_to(server.first)
    async with await proxy.connect() as kept:
        with server.connect() as admin:
            server.run("pg_ctl", "-m", "smart", "--no-wait", "stop")
            admin.execute(
                "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                " WHERE usename = 'shop'"
            )
            callers = [await proxy.held()]
            log = server.folder / "log"
            await eventually(lambda: log.read_text().count("system is shutting down") >= 5)
            callers += [asyncio.create_task(one) for one in (proxy.ask(), value(kept))]
        await eventually(lambda: not (server.data / "postmaster.pid").exists())
        await asyncio.to_thread(server.start)
        assert await asyncio.gather(*callers) == ["127.0.0.1"] * 3


@pytest.mark.parametrize("noticed", [False, True], ids=["sudden", "after a failed probe"])
async def test_held_callers_are_served_after_a_crash_in_a_login(server, start, noticed):
    proxy = await start()
    await proxy.send_to(server.first)
    async with await proxy.connect() as kept:
        await kept.execute("BEGIN")
        with server.connect() as admin:
            # The next login waits for this lock, and goes on waiting when its caller is served.
            admin.execute("BEGIN; LOCK pg_db_role_setting")
            served = await proxy.held()
            await eventually(lambda: waits_for_a_lock(admin))
            await kept.execute("COMMIT")
            await served
            if noticed:
                server.run("pg_ctl", "-m", "smart", "--no-wait", "stop")
                await eventually(lambda: proxy._console.suspended)
            await asyncio.to_thread(server.run, "pg_ctl", "-m", "immediate", "stop")
            admin.close()
        try:
            with pytest.raises(psycopg.OperationalError):
                await asyncio.wait_for(proxy.ask(), 20)
            await eventually(lambda: proxy._console.suspended)
            await proxy.send_to()
            callers = [asyncio.create_task(one) for one in (proxy.ask(), value(kept))]
        finally:
            await asyncio.to_thread(server.start)
        await proxy.send_to(server.second)
        assert await asyncio.gather(*callers) == ["127.0.0.2"] * 2


def waits_for_a_lock(connection):
    return connection.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchone()


async def test_callers_get_an_error_when_they_were_held_too_long(server, start):
    proxy = await start(hold_timeout_ms=1000)
    with pytest.raises(psycopg.OperationalError, match="query_wait_timeout"):
        await proxy.ask()
    await proxy.send_to(f"127.0.0.1:{free_port()}")
    for _ in range(2):
        with pytest.raises(psycopg.OperationalError, match="query_wait_timeout"):
            await proxy.ask()
    await proxy.send_to(server.first)
    await eventually(proxy.ask, ignoring=(psycopg.OperationalError,))


async def test_callers_wait_while_a_standby_has_the_primary_s_address(server, start):
    proxy = await start()
    await proxy.send_to(server.first)
    await proxy.ask()
    (server.data / "standby.signal").touch()
    await asyncio.to_thread(server.restart)
    try:
        callers = [await proxy.held(query="SELECT pg_is_in_recovery()")]
        await eventually(lambda: count_sessions(server))
        await proxy.send_to(server.second)  # This ends the login.
        callers.append(asyncio.create_task(proxy.ask("SELECT pg_is_in_recovery()")))
        await eventually(lambda: count_sessions(server) == 2)
    finally:
        server.sql("SELECT pg_promote()")
    assert await asyncio.gather(*callers) == [False, False]


async def test_the_end_of_either_process_is_reported(start):
    before = with_descendants([os.getpid()])
    proxy = await start()
    for pid in with_descendants([os.getpid()]) - before:
        if Path(f"/proc/{pid}/comm").read_text() == "haproxy\n":  # noqa: ASYNC240
            os.kill(pid, signal.SIGKILL)
    assert await proxy.wait() == "its HAProxy ended: killed by signal 9"


async def test_a_setting_that_pgbouncer_refuses_is_named(start):
    with pytest.raises(ConfigError, match=r"did not start.*default_pool_sise"):
        await start(config="default_pool_sise = 5")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"auth_file": None}, "give --auth-file"),
        ({"auth_file": Path("/nonexistent")}, "cannot read /nonexistent"),
        ({"config": "auth_type = trust"}, "must be one of"),
        ({"config": "auth_type = hba"}, "auth_hba_file together"),
        ({"config": "admin_users = shop"}, "remove admin_users"),
        ({"config": "[databases]\nx = host=y"}, r"remove \[databases\]"),
        ({"config": "%include other.ini"}, "NAME = VALUE"),
        ({"config": "user = root"}, "does not run as root"),
        ({"config": "server_tls_sslmode = verify-full"}, "use verify-ca"),
    ],
)
def test_unusable_settings_are_refused(tmp_path, arguments, message):
    with pytest.raises(ConfigError, match=message):
        Configuration(make_settings(tmp_path, **arguments)).render("127.0.0.1:5432")
