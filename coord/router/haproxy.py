"""Runs HAProxy and steers it through its admin socket. haproxy_config.py explains how it holds."""

import asyncio
import logging
import os
import signal
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Final

from coord.core.warnings import RouterCode, StatusWarning
from coord.errors import ConfigError, CoordError
from coord.net.addresses import join_address, split_address
from coord.net.backoff import limit_backoff
from coord.router import cancel
from coord.router.certificates import read_certificates
from coord.router.child import Child, find_program
from coord.router.haproxy_admin import Admin, Request, Statistics
from coord.router.haproxy_config import (
    ADDRESS_HASHES,
    ADMIN_SOCKET,
    AFFINITY_FILE,
    BACKEND,
    CANCEL,
    CANCEL_SCRIPT,
    CANCEL_SOCKET,
    CONNECT_TIMEOUT_MS,
    ENCRYPTS,
    FIRST,
    FULL,
    FULL_SOCKET,
    GRPC_SCRIPT,
    NAMES_FILE,
    OCCUPY_SOCKET,
    REPLACED,
    SERVER_MAXCONN,
    render_config,
    render_server,
)
from coord.router.idle import count_idle, unanswered
from coord.router.lost_callers import SILENT_MS, watch_callers
from coord.router.proxy import Server
from coord.router.reset import reset_connections
from coord.router.settings import RouterSettings
from coord.system import monotonic_s
from coord.system.file_calls import in_serial_thread
from coord.system.files import write_atomically
from coord.system.timeouts import scaled

log = logging.getLogger("coord.router")

CONFIG_FILE: Final = "haproxy.cfg"
SCRIPTS: Final = {
    one: Path(__file__).with_name(one).read_text() for one in (GRPC_SCRIPT, CANCEL_SCRIPT)
}
POLL_S: Final = 0.003
POLL_MAX_S: Final = 0.1
START_TIMEOUT_S: Final = 90.0
STOP_TIMEOUT_S: Final = 5.0
RECONNECT_S: Final = 1.0
"""For this long, a replaced process still takes a last request on each kept-alive connection."""
ATTEMPTS_END_S: Final = CONNECT_TIMEOUT_MS / 1000 + 0.1
"""This long after a server was disabled, no request is still connecting to it."""
OPEN_ENDED_S: Final = 1.0
"""How long a drain waits for responses of unknown length, if another one has proved endless."""
UNREACHABLE_S: Final = 4.0
"""A member is reported when connections to it have kept failing for this long."""
FORMER_SERVERS_MAX: Final = 500
"""A process with more is replaced. In 2.6, a server's idle connections outlive `del server`."""
REPLACED_MAX: Final = 8


class HAProxy:
    """See `proxy.Proxy`. Methods raise OSError or CoordError if HAProxy fails."""

    def __init__(self, settings: RouterSettings, listeners: Sequence[socket.socket]) -> None:
        """`listeners` outlive this process, so callers wait while it is replaced."""
        self._settings = self._prepared = settings
        self._outdated = False
        """Whether `prepare` found that the process must be replaced."""
        self._listeners = [listener.fileno() for listener in listeners]
        for listener in listeners if settings.sessions else ():
            limit_backoff(listener, SILENT_MS // 1000)
        self._child: Child | None = None
        self._files = ExitStack()
        self._admin = Admin("")
        self._names: dict[Server, str] = {}
        """Of the servers that were added to this process."""
        self._enabled: set[str] = set()
        self._sending: tuple[Server, ...] = ()
        self._connected: set[str] = set()
        """The addresses that have had requests since their last `disconnect`."""
        self._waited_for: set[int | Child] = set()
        """The requests and replaced processes that the last `finish` has waited for."""
        self._replaced: dict[Child, asyncio.Task[None]] = {}
        """Former processes that still finish their requests, and the tasks that wait for them."""
        self._certificates: dict[str, bytes] = {}
        """The contents of the copies. Only the file thread changes them."""
        self._loaded_certificates = self._certificates
        self._certificate_problem = ""
        self._failures: dict[Server, _Failures] = {}

    async def start(self) -> None:
        settings, state = self._settings, self._settings.state
        descriptor = await in_serial_thread(os.open, state, os.O_RDONLY | os.O_DIRECTORY)
        self._files.callback(os.close, descriptor)
        # The directory's own path may exceed the length limit of a socket's address.
        directory = f"/proc/self/fd/{descriptor}"
        refusing = self._files.enter_context(socket.socket())
        refusing.bind(("127.0.0.1", 0))
        config = render_config(settings, self._listeners, join_address(*refusing.getsockname()))
        await in_serial_thread(self._write_files, config)
        self._loaded_certificates = self._certificates
        full = self._files.enter_context(socket.socket(socket.AF_UNIX))
        await in_serial_thread(full.bind, f"{directory}/{FULL_SOCKET}")
        full.listen()
        full.setblocking(False)
        if settings.protocol == "postgres" and settings.spreads:
            copy = partial(cancel.copy_request, self._connected)
            bound = self._files.enter_context(socket.socket(socket.AF_UNIX))
            await in_serial_thread(bound.bind, f"{directory}/{CANCEL_SOCKET}")
            cancels = await asyncio.start_unix_server(copy, sock=bound)
            self._files.callback(cancels.close)
        self._admin = Admin(f"{directory}/{ADMIN_SOCKET}")
        self._names, self._enabled, self._failures = {}, {FIRST}, {}
        command = (await in_serial_thread(find_program, "haproxy"), "-db", "-f", CONFIG_FILE)
        self._child = await Child.start(command, state, files=self._listeners)
        if settings.sessions:
            watching = asyncio.create_task(watch_callers(self._child, settings.port))
            self._files.callback(watching.cancel)
        self._admin.starting = True
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                await self._occupy(self._child, f"{directory}/{OCCUPY_SOCKET}", full)
                full.close()  # In a stop, a held request could otherwise connect, and get a 502.
                await self.send_to(*self._sending)
        finally:
            self._admin.starting = False

    async def send_to(self, *servers: Server) -> None:
        for server in set(servers) - self._names.keys():
            self._names[server] = await self._add(server)
        if servers and self._settings.protocol == "postgres" and not self._settings.spreads:
            ip, port = split_address(servers[0].address)
            name = f"{CANCEL}/{CANCEL}"
            await self._admin.ask(f"set server {name} addr {ip} port {port}; enable server {name}")
        if servers and self._settings.by_address:
            await self._assign_addresses(servers)
        self._sending = servers
        self._connected.update(server.address for server in servers)
        await self._enable({self._names[server] for server in servers} or {FULL})

    async def reject(self) -> None:
        self._sending = ()
        await self._enable(set())

    async def finish(self, address: str) -> None:
        if self._settings.sessions:  # Meanwhile, a new connection can still cancel a statement.
            pids, statements = [one.pid for one in (self._child, *self._replaced) if one], None
            async for _ in _polls():
                if not (statements := await unanswered(pids, address, statements)):
                    return
        self._waited_for = set(self._replaced)
        if self._settings.by_request:
            self._waited_for.update(one.id for one in await self._requests(address))
            async for _ in _polls():
                requests = await self._requests(address)
                if not any(one.id in self._waited_for and not one.stream for one in requests):
                    break
        if self._replaced:
            await asyncio.wait(self._replaced.values())

    async def drain(self, address: str) -> None:
        assert self._child is not None
        waited_for, self._waited_for = self._waited_for, set()
        await self._until_connected(address)
        if self._settings.sessions:
            return
        async for waited_s in _polls():
            in_use = self._count(await self._admin.statistics(), address)
            if in_use and self._settings.by_request:
                requests = await self._requests(address)
                endless = waited_s > OPEN_ENDED_S and any(
                    one.open_ended and not one.stream and one.id in waited_for for one in requests
                )
                in_use -= sum(
                    one.stream or one.id in waited_for or (endless and one.open_ended)
                    for one in requests
                )
            elif in_use and self._settings.protocol == "tcp":
                idle = await count_idle(self._child.pid, address)
                if idle >= in_use:
                    await self.disconnect(address)
            if in_use <= 0 and self._replaced.keys() <= waited_for:
                return

    async def disconnect(self, address: str) -> None:
        assert self._child is not None
        self._connected.discard(address)
        for child in self._replaced:
            if not (self._connected and _reset(child, address)):
                child.send_signal(signal.SIGKILL)
        if _reset(self._child, address):
            return
        # A request that is still connecting must not be ended: another member can serve it.
        await self._until_connected(address)
        for name in self._names_of(address):
            await self._admin.order(f"shutdown sessions server {BACKEND}/{name}")
        # HAProxy 2.6 misses a connection that was retried from the queue. Pointers are reused, so
        # only one that is not about to end by itself may be named.
        if missed := set(await self._requests(address)):
            await asyncio.sleep(POLL_S)
            for request in missed.intersection(await self._requests(address)):
                await self._admin.ask(f"shutdown session {request.pointer}")

    async def check_program(self) -> None:
        assert self._child is not None
        await self._child.check_program()

    async def prepare(self, settings: RouterSettings) -> None:
        await self.check_program()
        await in_serial_thread(self._copy_certificates, settings)
        old, self._prepared = self._settings, settings
        self._outdated = (
            self._certificates != self._loaded_certificates
            or (old != settings and render_config(old, (), "") != render_config(settings, (), ""))
            or len(self._names) > len(self._sending) + FORMER_SERVERS_MAX
        )
        if self._outdated:
            # New callers wait during a replacement, so it begins only when the disk takes writes.
            with suppress(OSError):
                await in_serial_thread(write_atomically, settings.state / NAMES_FILE, b"")

    async def reload(self) -> None:
        self._settings = self._prepared
        if self._outdated:
            self._outdated = False
            await self._replace()

    async def check(self) -> None:
        rows = await self._verify()
        self._failures = {one: self._failures.get(one) or _Failures() for one in self._sending}
        for server, failures in self._failures.items():
            row = rows[self._names[server]]
            failures.update(sum(int(row[key]) for key in ("wretr", "wredis", "econ")))

    def warnings(self) -> list[StatusWarning]:
        tls = ". Check its certificate too" if self._settings.member_ca else ""
        unreachable = (
            f"cannot connect to {server.address}; check that the member listens there, that its "
            f"listen backlog is not full, and that no firewall blocks it{tls}"
            for server, failures in self._failures.items()
            if failures.lasting
        )
        warnings = list(map(RouterCode.TARGET_UNREACHABLE, unreachable))
        if self._certificate_problem:
            warnings.append(RouterCode.ROUTER_CERTIFICATE_UNUSABLE(self._certificate_problem))
        return warnings + (self._child.warnings() if self._child else [])

    async def wait(self) -> str:
        while True:
            child = self._child
            assert child is not None
            cause = await child.wait()
            if child is self._child and child not in self._replaced:
                return cause
            await asyncio.sleep(POLL_S)

    async def stop(self) -> None:
        children = {child for child in (self._child, *self._replaced) if child}
        for child in children:
            child.send_signal(signal.SIGUSR1)
        # Without the server `full`, held requests get their 503, and HAProxy can exit.
        self._files.close()
        await asyncio.gather(*(child.stop(signal.SIGUSR1, STOP_TIMEOUT_S) for child in children))
        await asyncio.gather(*self._replaced.values())

    def _write_files(self, config: str) -> None:
        state = self._settings.state
        for name in (ADMIN_SOCKET, OCCUPY_SOCKET, FULL_SOCKET, CANCEL_SOCKET):
            (state / name).unlink(missing_ok=True)
        self._copy_certificates(self._settings)
        files = {CONFIG_FILE: config, NAMES_FILE: "", AFFINITY_FILE: "", **SCRIPTS}
        for name, text in files.items():
            (state / name).write_text(text)

    def _copy_certificates(self, settings: RouterSettings) -> None:
        """Copies the certificates, unless they are unusable."""
        try:
            files = read_certificates(settings)
            for name, content in files.items() - self._certificates.items():
                write_atomically(settings.state / name, content)
        except (ConfigError, OSError) as error:
            self._certificate_problem = f"keeps its previous certificates: {error}"
        else:
            self._certificates, self._certificate_problem = files, ""

    async def _replace(self) -> None:
        """HAProxy cannot change its settings, so a new process takes over the listeners."""
        assert self._child is not None
        if len(self._replaced) >= REPLACED_MAX:
            next(iter(self._replaced)).send_signal(signal.SIGKILL)
        await self._admin.order("experimental-mode on", f"set var {REPLACED} bool(1)")
        await self._admin.order("set maxconn frontend callers 0")
        self._replaced[self._child] = asyncio.create_task(
            self._retire(self._child, self._files.pop_all())
        )
        self._waited_for = set()
        await self.start()

    async def _retire(self, child: Child, files: ExitStack) -> None:
        with files, suppress(TimeoutError):
            await asyncio.wait_for(child.wait(), RECONNECT_S)
        child.send_signal(signal.SIGUSR1)
        await child.wait()
        del self._replaced[child]

    async def _occupy(self, child: Child, path: str, full: socket.socket) -> None:
        """Takes the one connection of the server `full`. Until its request has arrived, HAProxy may
        still give the attempt up and make another."""
        writer = None
        while child.running:
            with suppress(FileNotFoundError, ConnectionError, BlockingIOError):
                if writer is None:
                    _, writer = await asyncio.open_unix_connection(path)
                    self._files.callback(writer.close)  # Python 3.13 closes an unreferenced one.
                    writer.write(b"GET / HTTP/1.1\r\nHost: full\r\n\r\n")
                accepted = self._files.enter_context(full.accept()[0])
                accepted.setblocking(False)
                if await asyncio.get_running_loop().sock_recv(accepted, 1):
                    return
            await asyncio.sleep(POLL_S)
        raise CoordError(f"HAProxy did not start: {await child.wait()}")

    async def _add(self, server: Server) -> str:
        """Returns the name of a new server, which is disabled."""
        name, (ip, port) = f"s{len(self._names)}", split_address(server.address)
        if name in await self._admin.statistics():
            if self._settings.member_ca and server.host_name:
                await self._admin.order(f"add map {NAMES_FILE} {name} {server.host_name}")
            command = f"set server {BACKEND}/{name} addr {ip} port {port}"
        else:
            options = render_server(self._settings, server, await self._admin.major_version())
            command = f"experimental-mode on; add server {BACKEND}/{name} {options}"
        answer = await self._admin.ask(command)
        row = (await self._admin.statistics()).get(name)
        if row is None or not row["addr"].endswith(f":{port}"):
            raise CoordError(f"HAProxy refused '{command}': {answer}")
        return name

    async def _assign_addresses(self, servers: Sequence[Server]) -> None:
        """By rendezvous hashing. Routers choose differently, because the callers of each may all
        have the address 127.0.0.1."""

        def rank(key: int, server: Server) -> bytes:
            return sha256(f"{self._settings.id} {key} {server.address}".encode()).digest()

        if any(server.encrypts for server in servers):
            await self._admin.order("experimental-mode on", f"set var {ENCRYPTS} bool(1)")
        rows, names = await self._admin.statistics(), self._names
        entries = {int(rows[names[server]]["sid"]): names[server] for server in servers}
        for key in range(-ADDRESS_HASHES, 0):
            entries[key] = names[max(servers, key=partial(rank, key))]
        await self._admin.replace_map(AFFINITY_FILE, entries)

    async def _enable(self, names: set[str]) -> None:
        """With no server enabled, HAProxy answers 503. With `full` beside another, it would not
        pause after a refused connection, and soon run out of retries."""
        before, self._enabled = self._enabled, names
        await self._admin.order(
            *(f"enable server {BACKEND}/{name}" for name in names - before),
            *(f"disable server {BACKEND}/{name}" for name in before - names),
        )
        await self._verify()

    async def _verify(self) -> Statistics:
        """Reads back what HAProxy does, and empties its queue unless it should hold."""
        taken = None
        while True:
            rows = await self._admin.statistics()
            enabled = {name for name in rows if rows[name]["status"] in ("no check", "UP")}
            if enabled - {"BACKEND"} != self._enabled or rows[FULL]["scur"] != "1":
                raise CoordError("HAProxy does not use the servers that it was told to")
            if not self._sending or rows["BACKEND"]["qcur"] == "0":
                return rows
            progress = rows["BACKEND"]["qcur"], [rows[name]["stot"] for name in self._enabled]
            if taken == (taken := progress):
                raise CoordError("HAProxy does not release the requests that it holds")
            # Each of these commands takes up to 200 requests from the queue.
            await self._admin.order(
                *(f"set maxconn server {BACKEND}/{name} {SERVER_MAXCONN}" for name in self._enabled)
            )

    async def _until_connected(self, address: str) -> None:
        """Waits until no request is on its way to a server that is disabled.

        A server's own count misses a request that has left the queue but not begun to connect. So
        this also counts the backend's requests that are nowhere else.
        """
        async for waited_s in _polls():
            rows = await self._admin.statistics()
            backend, in_use = rows.pop("BACKEND"), self._count(rows, address)
            placed = int(backend["qcur"]) + sum(int(row["scur"]) for row in rows.values())
            if waited_s > ATTEMPTS_END_S or (
                int(backend["scur"]) <= placed
                and (not in_use or in_use <= len(await self._requests(address)))
            ):
                return

    def _names_of(self, address: str) -> list[str]:
        return [name for server, name in self._names.items() if server.address == address]

    def _count(self, rows: Statistics, address: str) -> int:
        return sum(int(rows[name]["scur"]) for name in self._names_of(address))

    async def _requests(self, address: str) -> list[Request]:
        return await self._admin.requests(self._names_of(address))


class _Failures:
    """Follows a server's count of failed attempts to connect."""

    def __init__(self) -> None:
        self._count = 0
        self._first_s = self._last_s = 0.0

    @property
    def lasting(self) -> bool:
        return self._last_s - self._first_s >= scaled(UNREACHABLE_S)

    def update(self, count: int) -> None:
        now_s = monotonic_s()
        if now_s - self._last_s > scaled(UNREACHABLE_S):
            self._first_s = now_s
        if count > self._count:
            self._count, self._last_s = count, now_s


async def _polls() -> AsyncIterator[float]:
    """Yields the time since the first poll. Pauses grow with it, and with the cost of a poll."""
    first_s = monotonic_s()
    while True:
        began_s = monotonic_s()
        yield began_s - first_s
        pause_s = min(POLL_MAX_S, POLL_S + (began_s - first_s) / 10)
        await asyncio.sleep(max(pause_s, min(1, monotonic_s() - began_s)))


def _reset(child: Child, address: str) -> bool:
    try:
        if child.running:
            reset_connections(child.pid, address)
    except OSError as error:
        log.debug("cannot reset the connections to %s: %s", address, error)
        return False
    return True
