"""Runs PgBouncer, with HAProxy between it and the primary.

PgBouncer's own commands cannot hold callers through a failover. After one failed login to the
server, it rejects every transaction of that pool until a login has succeeded, and PAUSE, RELOAD and
RECONNECT all make a login in progress fail. Only KILL ends a connection that hangs, and it also
drops the callers that wait. So PgBouncer always connects to HAProxy, which keeps a login waiting
while there is no server, and can end the connections to a former primary.

That leaves a server that accepts connections but no logins, because it hangs, starts or stops.
HAProxy delays each login for long enough that the router can probe the server. If the probe fails,
the router suspends PgBouncer until logins succeed again.
"""

import asyncio
import logging
import os
import re
import shutil
import signal
import socket
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from coord.core.warnings import Code, RouterCode, StatusWarning
from coord.errors import ConfigError, CoordError, Unavailable
from coord.net.addresses import join_address
from coord.router.child import Child, find_program
from coord.router.haproxy import HAProxy
from coord.router.pgbouncer_config import (
    LOGIN_HOLD_MS,
    MAIN_FILE,
    UNREPORTED_SEARCH_PATH,
    Configuration,
)
from coord.router.pgbouncer_users import UsersFile
from coord.router.proxy import Server
from coord.router.settings import MAX_CONNECTIONS, RouterSettings
from coord.system.events import wait_at_most
from coord.system.file_calls import in_serial_thread
from coord.system.files import write_atomically

try:
    from coord.router.pgbouncer_console import Console, accepts_logins
    from coord.router.pgbouncer_secrets import Secrets
except ImportError as error:
    raise ConfigError(
        f"a router for PostgreSQL needs psycopg: {error}", next="pip install 'psycopg[binary]'"
    ) from None

log = logging.getLogger(__name__)

LOGIN_DELAY_MS: Final = 100
PROBE_S: Final = 0.7 * LOGIN_DELAY_MS / 1000
"""A probe that takes longer counts as failed until it ends."""
FIRST_LOGIN_S: Final = 1.0
"""The longest time that a pool whose logins fail delays the end of a suspension."""
MAINTENANCE_S: Final = 0.5
"""PgBouncer applies its timeouts three times a second."""
POLL_S: Final = 0.005
FINISH_POLL_S: Final = 0.1
SECRETS_INTERVAL_S: Final = 3.0
START_TIMEOUT_S: Final = 90.0
STOP_TIMEOUT_S: Final = 5.0

_LOG_LEVELS: Final = {"LOG": logging.DEBUG, "ERROR": logging.ERROR, "FATAL": logging.ERROR}
_LOG_LINE: Final = re.compile(r".*?\[\d+\] (\w+) (.*)")
_CALLER_LOGIN: Final = re.compile(r"login attempt: db=.* user=(.*) tls=")


class PgBouncer:
    """See `proxy.Proxy`. Methods raise OSError or CoordError if PgBouncer or HAProxy fails."""

    def __init__(self, settings: RouterSettings, configuration: Configuration) -> None:
        # Reads files.
        self._settings = settings
        self._configuration = self._prepared = configuration
        self._users = UsersFile(configuration.auth_file, settings.state)
        self._secrets = Secrets()
        self._problems: dict[Code, str] = {}
        """The texts of further warnings."""
        self._version: tuple[int, ...] = ()
        self._directory = settings.state / "pgbouncer"
        self._console = Console(self._directory, settings.port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        behind = replace(
            settings,
            protocol="postgres",
            hold_timeout_ms=LOGIN_HOLD_MS,
            delay_ms=LOGIN_DELAY_MS,
            # A reload may raise it.
            max_connections=max(settings.max_connections, MAX_CONNECTIONS),
        )
        self._haproxy = HAProxy(behind, [self._listener])
        self._child: Child | None = None
        self._files: dict[str, bytes] = {}
        self._address = ""
        """Empty after `disconnect`."""
        self._holding = True
        self._held_until_s = 0.0
        self._login_began = asyncio.Event()
        self._probe_s = PROBE_S
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def start(self) -> None:
        if names := self._configuration.overridden:
            log.warning("ignoring %s: the router clears sessions with these", ", ".join(names))
        self._version = await _find_version(self._settings.state)
        await self._haproxy.start()
        await in_serial_thread(self._create_directory)
        self._secrets.use(self._users.users)
        account = self._configuration.account
        command = (await in_serial_thread(find_program, "pgbouncer"), MAIN_FILE)
        self._child = child = await Child.start(
            command, self._directory, account=account, on_line=self._on_line
        )
        async with asyncio.timeout(START_TIMEOUT_S):
            await self._open_console(child)
        self._run("files", self._follow_files())
        self._run("secrets", self._check_secrets())

    async def send_to(self, *servers: Server) -> None:
        if not servers:
            await self._hold()
            return
        [address] = (server.address for server in servers)
        if self._address not in ("", address):
            await self.disconnect(self._address)
        await self._restore("server_lifetime")
        await self._haproxy.send_to(*servers)
        self._address, self._holding = address, False
        self._run("logins", self._watch_logins(address))

    async def prepare(self, settings: RouterSettings) -> None:
        assert self._child is not None
        await self._child.check_program()
        await self._haproxy.check_program()
        if settings is self._settings:
            return
        self._settings = settings
        try:
            self._prepared = await in_serial_thread(Configuration, settings)
        except ConfigError as error:
            self._problems[RouterCode.POOL_SETTINGS_UNUSABLE] = (
                f"PgBouncer keeps its settings: {error}"
            )
            return
        self._problems.pop(RouterCode.POOL_SETTINGS_UNUSABLE, None)

    async def reload(self) -> None:
        """`_follow_files` passes the result on."""
        if self._prepared.account != self._configuration.account:
            raise CoordError("PgBouncer is to run under another account")
        self._configuration = self._prepared

    async def reject(self) -> None:
        raise CoordError("only a router of sessions rejects callers")

    async def finish(self, address: str) -> None:
        """PgBouncer does not show when a transaction began. So this waits until each caller in one
        has ended it or sent another statement, and leaves the rest to `drain`."""

        async def requests() -> set[tuple[str, str, str]]:
            callers = await self._console.run("SHOW CLIENTS")
            return {(c["ptr"], c["link"], c["request_time"]) for c in callers if c["link"]}

        waiting = await requests()
        while waiting:
            await asyncio.sleep(FINISH_POLL_S)
            waiting &= await requests()

    async def drain(self, address: str) -> None:
        await self._haproxy.drain(address)

    async def disconnect(self, address: str) -> None:
        await self._hold()
        if self._address and await self._is_logging_in():  # This login may be ended too.
            self._tasks["logins"].cancel()
            await self._suspend()
            self._run("logins", self._watch_logins(self._address))
        await self._haproxy.disconnect(address)
        # No pooled connection to the former primary may be used again.
        await self._haproxy.drain(address)
        self._address = ""

    async def check(self) -> None:
        await self._haproxy.check()

    def warnings(self) -> list[StatusWarning]:
        return [
            *map(RouterCode.POOL_USERS_FILE, filter(None, [self._users.problem])),
            *self._secrets.warnings(),
            *(code(text) for code, text in self._problems.items()),
            *map(RouterCode.POOL_PARAMETER_UNTRACKED, self._configuration.warnings),
            *self._haproxy.warnings(),
            *(self._child.warnings() if self._child else ()),
        ]

    async def wait(self) -> str:
        assert self._child is not None
        own, other = (asyncio.create_task(one.wait()) for one in (self._child, self._haproxy))
        try:
            await asyncio.wait((own, other), return_when=asyncio.FIRST_COMPLETED)
            return own.result() if own.done() else f"its HAProxy ended: {other.result()}"
        finally:
            own.cancel()
            other.cancel()

    async def stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        try:
            if self._child is not None:
                await self._child.stop(signal.SIGINT, STOP_TIMEOUT_S)
        finally:
            self._console.close()
            self._listener.close()
            await asyncio.gather(in_serial_thread(self._remove_directory), self._haproxy.stop())

    async def _hold(self) -> None:
        self._holding = True
        await self._haproxy.send_to()
        # PgBouncer now closes each connection to the server instead of using it again.
        await self._console.run("SET server_lifetime = 0")

    async def _open_console(self, child: Child) -> None:
        while child.running:
            with suppress(Unavailable):
                return await self._console.open()
            await asyncio.sleep(4 * POLL_S)
        raise ConfigError(f"PgBouncer did not start: {await child.wait()}")

    def _on_line(self, line: str) -> None:
        match = _LOG_LINE.match(line)
        level, text = match.groups() if match else ("", line)
        if "new connection to server" in text:
            self._login_began.set()
        elif login := _CALLER_LOGIN.search(text):
            self._secrets.caller_logs_in(login[1])
        elif "got packet 'A' from server when not linked" in text:
            self._problems[RouterCode.POOL_LISTEN] = (
                "a pooled caller uses LISTEN, which does not work and can give another caller an "
                "error: move it to a router with sessions, and restart this one"
            )
        elif UNREPORTED_SEARCH_PATH in text:
            self._problems[RouterCode.POOL_PARAMETER_UNTRACKED] = (
                f"{UNREPORTED_SEARCH_PATH}, so PgBouncer drops that start-up option: remove it "
                "from track_extra_parameters, and restart the router"
            )
        log.log(_LOG_LEVELS.get(level, logging.WARNING), "PgBouncer: %s", text)

    def _run(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        """Replaces the background task of this name. If it fails, PgBouncer is ended."""
        if former := self._tasks.get(name):
            former.cancel()

        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and self._child is not None and self._child.running:
                log.error("cannot steer PgBouncer: %r", task.exception())
                self._child.send_signal(signal.SIGKILL)

        self._tasks[name] = asyncio.create_task(work)
        self._tasks[name].add_done_callback(ended)

    async def _restore(self, name: str) -> None:
        await self._console.run(f"SET {name} = '{self._configuration.value(name)}'")

    def _create_directory(self) -> None:
        self._remove_directory()
        self._directory.mkdir(mode=0o700)
        self._write_files()
        if account := self._configuration.account:
            os.chown(self._directory, account.pw_uid, account.pw_gid)

    def _remove_directory(self) -> None:
        # It has copies of secrets.
        shutil.rmtree(self._directory, ignore_errors=True)

    def _write_files(self) -> bool:
        """Returns whether any has changed."""
        server = join_address(*self._listener.getsockname())
        files = self._configuration.render(server, self._users.users, self._version)
        account = self._configuration.account
        owner = (account.pw_uid, account.pw_gid) if account else None
        for name, content in files.items() - self._files.items():
            write_atomically(self._directory / name, content, owner=owner)
        before, self._files = self._files, files
        return files != before

    async def _follow_files(self) -> None:
        """Loads changed settings, passwords and certificates, unless that would disturb a login."""
        changed = False
        while True:
            await asyncio.sleep(1)
            self._users.path = self._configuration.auth_file
            await in_serial_thread(self._users.poll)
            try:
                changed |= await in_serial_thread(self._write_files)
                self._secrets.use(self._users.users)
                self._problems.pop(RouterCode.POOL_FILES_UNUSABLE, None)
            except (CoordError, OSError) as error:
                self._problems[RouterCode.POOL_FILES_UNUSABLE] = (
                    f"PgBouncer keeps its files: {error}"
                )
            if changed and not (await self._is_logging_in() or self._holding):
                try:
                    await self._console.run("RELOAD")
                except Unavailable as error:
                    log.error("PgBouncer did not load its changed files: %s", error)
                changed = False

    async def _check_secrets(self) -> None:
        while True:
            await asyncio.sleep(SECRETS_INTERVAL_S)
            pools = await self._console.run("SHOW POOLS")
            if not self._holding:
                tls = self._configuration.server_tls(self._directory)
                # libpq reads these files in the event loop, so they must be in the kernel's cache.
                for key in tls.keys() - {"sslmode"}:
                    with suppress(OSError):
                        await in_serial_thread(Path(tls[key]).read_bytes)
                await self._secrets.check(self._address, tls, pools)

    async def _is_logging_in(self) -> bool:
        return any(pool["sv_login"] for pool in await self._console.run("SHOW POOLS"))

    async def _watch_logins(self, address: str) -> None:
        """Suspends PgBouncer while its logins to the server could fail."""
        await self._restore("query_wait_timeout")
        if self._console.suspended:
            await self._wait_for_server(address)
        while True:
            await self._login_began.wait()
            self._login_began.clear()
            probe = asyncio.create_task(self._probe(address))
            await asyncio.wait({probe}, timeout=self._probe_s)
            if not (probe.done() and probe.result()):
                await self._suspend()
                if await probe:
                    await self._console.resume()
                else:
                    await self._wait_for_server(address)
            # The server can also begin to hang after the probe.
            await wait_at_most(self._login_began, 2 * LOGIN_DELAY_MS / 1000)
            if not self._holding and await self._is_logging_in():
                self._login_began.set()

    async def _probe(self, address: str) -> bool:
        clock = asyncio.get_running_loop().time
        began_s = clock()
        if accepts := await accepts_logins(address):
            # A distant or busy server must not cause a suspension at every login.
            self._probe_s = max(PROBE_S, 2 * (clock() - began_s))
        return accepts

    async def _wait_for_server(self, address: str) -> None:
        """Ends the suspension when the server is back, or when callers have been held too long.

        It also ends when no pool wants a login. Only a caller makes a pool log in again after a
        failure, so all callers that were held until then would be rejected together.
        """
        try:
            async with asyncio.timeout_at(self._held_until_s):
                while self._holding or not await self._probe(address):
                    pools = await self._console.run("SHOW POOLS")
                    if not any(pool["cl_waiting"] or pool["sv_login"] for pool in pools):
                        break
                    await asyncio.sleep(LOGIN_DELAY_MS / 1000)
        except TimeoutError:
            # A suspended PgBouncer applies no timeouts, and does not know who has waited how long.
            await self._console.run("SET query_wait_timeout = '0.001'")
            await self._console.resume()
            await asyncio.sleep(MAINTENANCE_S)
            await self._restore("query_wait_timeout")
        else:
            await self._resume_after_logins()

    async def _suspend(self) -> None:
        now_s = asyncio.get_running_loop().time()
        self._held_until_s = now_s + self._settings.hold_timeout_ms / 1000
        await self._console.suspend()
        self._held_until_s -= max(
            pool["maxwait"] + pool["maxwait_us"] / 1e6
            for pool in await self._console.run("SHOW POOLS")
        )

    async def _resume_after_logins(self) -> None:
        """A pool whose last login failed rejects callers until the next one has succeeded. That
        login was begun by a caller that was rejected, or is begun by one that waits."""
        with suppress(TimeoutError):
            async with asyncio.timeout(FIRST_LOGIN_S):
                while any(  # noqa: ASYNC110
                    (pool["cl_waiting"] or pool["sv_login"]) and not pool["sv_active"]
                    for pool in await self._console.run("SHOW POOLS")
                ):
                    await asyncio.sleep(POLL_S)
        await self._console.resume()


async def _find_version(directory: Path) -> tuple[int, ...]:
    lines: list[str] = []
    command = (await in_serial_thread(find_program, "pgbouncer"), "--version")
    child = await Child.start(command, directory, on_line=lines.append)
    ending = await asyncio.wait_for(child.wait(), START_TIMEOUT_S)
    if not (match := re.search(r"PgBouncer (\d+)\.(\d+)", "\n".join(lines))):
        raise ConfigError(f"PgBouncer did not report its version ({ending}): install it again")
    return tuple(map(int, match.groups()))
