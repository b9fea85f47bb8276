"""Assembles a running router, and keeps its proxy running."""

import asyncio
import fcntl
import logging
import os
import socket
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack
from typing import Final

from coord.errors import ConfigError, CoordError, StorageError
from coord.net.addresses import join_address
from coord.net.sockets import bind_all, resolve
from coord.router.child import find_program
from coord.router.haproxy import HAProxy
from coord.router.nodes import Nodes
from coord.router.pgbouncer_config import Configuration
from coord.router.proxy import Proxy
from coord.router.router import Router, first_of
from coord.router.settings import RouterSettings
from coord.system.service_manager import ServiceManager

log = logging.getLogger("coord.router")

RESTART_PAUSE_S: Final = 1.0
"""The shortest time between two starts of the proxy."""


async def run_router(settings: RouterSettings, nodes: Nodes, stop: asyncio.Event) -> None:
    """Runs until `stop` is set. Raises CoordError if the router cannot start."""
    async with AsyncExitStack() as stack:
        stack.push_async_callback(nodes.close)
        stack.callback(os.close, _lock_state(settings))
        listening = stack.enter_context(ExitStack())
        create_proxy = await _prepare_proxy(settings, listening)
        router = Router(settings, nodes)
        proxy = create_proxy()

        async def keep_running() -> None:
            nonlocal proxy
            loop = asyncio.get_running_loop()
            while True:
                started_s = loop.time()
                try:
                    await first_of(router.steer(proxy), _fail_when_ended(proxy))
                except (OSError, CoordError) as error:
                    log.error("restarting the proxy: %s", str(error) or "it does not answer")
                while True:
                    await proxy.stop()
                    await asyncio.sleep(started_s + RESTART_PAUSE_S - loop.time())
                    proxy, started_s = create_proxy(), loop.time()
                    try:
                        await proxy.start()
                        break
                    except (OSError, CoordError) as error:
                        log.error("cannot start the proxy: %s", str(error) or "it does not answer")

        try:
            try:
                await proxy.start()
            except OSError as error:
                cause = str(error) or "it does not answer"
                raise CoordError(f"cannot start the proxy: {cause}") from None
            log.info("listening on %s", join_address(settings.host, settings.port))
            ServiceManager().notify(READY="1")
            stack.push_async_callback(router.leave)
            await first_of(router.follow(), keep_running(), stop.wait())
        finally:
            listening.close()
            await proxy.stop()


async def _fail_when_ended(proxy: Proxy) -> None:
    raise CoordError(f"it has ended ({await proxy.wait()})")


async def _prepare_proxy(settings: RouterSettings, listening: ExitStack) -> Callable[[], Proxy]:
    """Returns what creates each proxy process. Raises ConfigError."""
    if settings.protocol == "postgres":
        find_program("pgbouncer")
    find_program("haproxy")
    try:
        ips = await resolve(settings.host)
        listeners = bind_all(ips, settings.port, socket.SOCK_STREAM, settings.max_connections)
    except OSError as error:
        raise CoordError(
            f"cannot listen on {join_address(settings.host, settings.port)}: {error.strerror}. "
            "Choose a free port on an address of this host"
        ) from None
    for listener in listeners:
        listening.enter_context(listener)
    if settings.protocol != "postgres":
        return lambda: HAProxy(settings, listeners)
    from coord.router.pgbouncer import PgBouncer  # It needs psycopg.

    listening.close()  # The port is free, and PgBouncer opens it itself.
    configuration = Configuration(settings)
    return lambda: PgBouncer(settings, configuration)


def _lock_state(settings: RouterSettings) -> int:
    """Creates the state directory, and returns the descriptor that keeps it locked."""
    state = settings.state
    try:
        os.makedirs(state, mode=0o700, exist_ok=True)
        lock = os.open(state, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise StorageError(
            f"cannot use the state directory {state}: {error.strerror}. Name another one"
        ) from None
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        raise ConfigError(
            f"another router uses the state directory {state}: stop it, or name another directory"
        ) from None
    return lock
