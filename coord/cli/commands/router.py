"""`coordctl router`: give a group a stable address."""

import asyncio
import logging
import os
import signal
import sys
from pathlib import Path
from typing import Any

import click

from coord.cli.commands.completion import GROUP
from coord.cli.options import (
    DIRECTORY,
    CliSettings,
    Command,
    duration_option,
    file_option,
    no_discover_option,
    parse_timeout,
)
from coord.cli.rpc.endpoints import resolve_for_sdk
from coord.client.transport.directory import NodeDirectory
from coord.core.ids import NAME
from coord.router.settings import (
    HOLD_TIMEOUT_MAX_MS,
    HOLD_TIMEOUT_MS,
    MAX_CONNECTIONS,
    MAX_CONNECTIONS_MAX,
    MAX_LAG_MS,
    PROTOCOLS,
    TARGETS,
    RouterSettings,
    default_id,
    parse_listen_address,
)
from coord.system.logqueue import stderr


def parse_name(text: str) -> str:
    if not NAME.fullmatch(text):
        raise click.BadParameter(f"{text!r} is not a name: use letters, digits, '.', '_' and '-'.")
    return text


def parse_limit(text: str) -> int:
    if not 0 < (ms := parse_timeout(text)) <= HOLD_TIMEOUT_MAX_MS:
        raise click.BadParameter(f"{text!r} is not between 1ms and 1h.")
    return ms


@click.command(cls=Command)
@click.argument("group", type=parse_name, shell_complete=GROUP)
@click.option(
    "--listen",
    required=True,
    type=parse_listen_address,
    metavar="HOST:PORT",
    help="Where callers connect. The host * means all interfaces.",
)
@click.option(
    "--protocol",
    type=click.Choice(PROTOCOLS),
    default="http",
    show_default=True,
    help="What the callers speak.",
)
@click.option(
    "--to",
    type=click.Choice(TARGETS),
    default="primary",
    show_default=True,
    help="Which members get the callers. While no standby serves, the primary gets theirs.",
)
@duration_option(
    "--max-lag",
    "max_lag_ms",
    type=parse_limit,
    default=f"{MAX_LAG_MS // 1000}s",
    help="With --to standbys: one that is further behind gets no callers.",
)
@click.option(
    "--spread-sessions",
    is_flag=True,
    help="Spread each host's sessions also for mysql, and for postgres with TLS. A request to"
    " cancel a query can then reach the wrong server.",
)
@duration_option(
    "--hold-timeout",
    "hold_timeout_ms",
    type=parse_limit,
    default=f"{HOLD_TIMEOUT_MS // 1000}s",
    help="A request fails when it has waited this long for a primary.",
)
@click.option(
    "--max-connections",
    type=click.IntRange(2, MAX_CONNECTIONS_MAX),
    default=MAX_CONNECTIONS,
    show_default=True,
    metavar="N",
    help="The most connections of callers, which also limits the held requests.",
)
@click.option(
    "--reuse-connections",
    is_flag=True,
    help="For http: keep connections to the member open. That is faster, but a lost host then"
    " fails one more request of each caller.",
)
@file_option(
    "--listen-cert", help="For grpc: callers use TLS, and the router shows them this certificate."
)
@file_option("--listen-key", help="The key of --listen-cert, unless it is in that file.")
@file_option(
    "--member-ca", help="For grpc: use TLS to the members, whose certificates this CA has signed."
)
@file_option(
    "--auth-file",
    help="For postgres: pool transactions with PgBouncer, which reads the callers' passwords here."
    " A caller then loses its session's state, such as SET and locks, after each transaction.",
)
@file_option(
    "--pgbouncer-config",
    help="With pooling: further settings of PgBouncer, such as TLS and pool sizes.",
)
@click.option(
    "--id",
    "router_id",
    type=parse_name,
    metavar="NAME",
    help="The router's name in `coordctl status`. Default: HOSTNAME-PORT.",
)
@click.option(
    "--state",
    type=DIRECTORY,
    metavar="DIRECTORY",
    help="Keeps the last primary and the proxy's files."
    " Default: ~/.local/state/coord/router-GROUP-HOST-PORT.",
)
@no_discover_option
def router(
    settings: CliSettings,
    /,
    group: str,
    listen: tuple[str, int],
    router_id: str | None,
    state: Path | None,
    no_discover: bool,
    **options: Any,
) -> None:
    """Give a group a stable address that holds requests during a failover.

    Runs HAProxy until SIGINT or SIGTERM, and points it at the members that serve. Before a planned
    move, requests in flight finish. While no member serves, new ones wait. A request that may have
    reached a member is never sent again. While no node answers, callers go where they last went,
    unless the primary's agent says that it has lost the role. Linux only.

    \b
    Examples:
      coordctl router payments --listen 127.0.0.1:8000
      coordctl router queue --listen '*:5672' --protocol tcp
      coordctl router orders --listen '*:6432' --protocol postgres
      coordctl router orders --listen '*:6433' --protocol postgres --to standbys
    """
    if sys.platform != "linux":
        raise click.UsageError("a router needs Linux, so that its proxy ends with it.")
    from coord.router.nodes import Nodes
    from coord.router.run import protect_router, run_router

    host, port = listen
    router_settings = RouterSettings(
        group=group,
        host=host,
        port=port,
        id=router_id or default_id(port),
        state=(state or default_state(group, host, port)).absolute(),
        **options,
    )
    for key, other, value in router_settings.conflicts():
        raise click.UsageError(f"--{key.replace('_', '-')} needs --{other} {value}.")
    endpoints, tls, token = resolve_for_sdk(settings)
    logging.basicConfig(
        level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s", handlers=[stderr]
    )

    async def run() -> None:
        protect_router()
        stop = asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, stop.set)
        directory = NodeDirectory.of(endpoints, not no_discover, settings.cluster)
        nodes = Nodes(group, endpoints, tls=tls, token=token, directory=directory)
        await run_router(router_settings, nodes, stop)

    try:
        asyncio.run(run())
    finally:
        stderr.flush()


def default_state(group: str, host: str, port: int) -> Path:
    base = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return Path(base, "coord", f"router-{group}-{host.replace('*', 'all')}-{port}")
