"""The process `coordd`: arguments, signals, exit codes."""

import os

# gRPC's fork handlers crash forked children, and a node forks none. Read when grpc is imported.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

import asyncio
import logging
import shutil
import signal
import sys
import tempfile
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import click

from coord.config.load import load
from coord.daemon.gc_tuning import tune_gc
from coord.daemon.local import LocalCluster
from coord.daemon.logs import configure_logging
from coord.daemon.wiring import coord_version, start_node
from coord.errors import ConfigError, CoordError
from coord.logqueue import stderr
from coord.system import ServiceManager, start_thread_pool

log = logging.getLogger("coord.daemon")

WRONG_CONFIG, FAILED = 2, 1
THREADS = 8
"""For what blocks: each peer's name is looked up in one, and may take long where DNS is down."""


def run(main: Coroutine[Any, Any, int]) -> int:
    """In uvloop where it is installed: a fifth less latency and CPU."""
    try:
        import uvloop
    except ImportError:
        return asyncio.run(main)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(main)


@click.group(invoke_without_command=True)
@click.option("--config", type=click.Path(path_type=Path), help="The cluster's TOML file.")
@click.option("--node", help="Which of its nodes this process is.")
@click.option(
    "--first-start",
    is_flag=True,
    help="This node is new: it takes part without having met all others first.",
)
@click.option(
    "--join",
    "joins",
    is_flag=True,
    help="This node is new to a cluster that runs already. It finds out by itself, too, as soon as "
    "the cluster knows it (see: coordctl node add).",
)
@click.option(
    "--log-format", type=click.Choice(["text", "json"]), default="text", show_default=True
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    show_default=True,
)
@click.version_option(coord_version(), prog_name="coordd")
@click.pass_context
def main(
    context: click.Context,
    config: Path | None,
    node: str | None,
    first_start: bool,
    joins: bool,
    log_format: str,
    log_level: str,
) -> None:
    """One node of a coord cluster.

    \b
    coordd --config cluster.toml --node n1    run a node
    coordd dev                                try a whole cluster on this machine
    """
    configure_logging(as_json=log_format == "json", level=log_level)
    if context.invoked_subcommand is not None:
        return
    if config is None or node is None:
        raise click.UsageError(
            "name the file and the node: --config cluster.toml --node n1 (or try: coordd dev)"
        )
    sys.exit(run(_live(config, node, first_start, joins)))


async def _live(path: Path, name: str, first_start: bool, joins: bool) -> int:
    """Ends the process here: asyncio would now start a thread, only to end the others, and a node
    that stops for want of memory might wait for it for ever."""
    asyncio.get_running_loop().set_exception_handler(_exit_if_out_of_memory)
    code = await _serve(path, name, first_start, joins)
    logging.shutdown()
    os._exit(code)


def _exit_if_out_of_memory(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """The task that failed may be the one that accepts connections. A node that ran on without it
    would look alive to its service manager and never be restarted."""
    error = context.get("exception")
    if not isinstance(error, MemoryError):
        loop.default_exception_handler(context)
        return
    try:
        _failed(error)
        logging.shutdown()
    finally:
        os._exit(FAILED)


async def _serve(path: Path, name: str, first_start: bool, joins: bool) -> int:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    try:
        loop.set_default_executor(start_thread_pool(THREADS, "coordd"))
        stderr.capture()
        config = load(path)
        for warning in config.warnings:
            log.warning("configuration", extra={"line": warning.line, "finding": warning.message})
        node = await start_node(
            config, name, first_start=first_start, joins=joins, read=lambda: load(path)
        )
    except CoordError as error:
        click.echo(f"coordd: {error.message}", err=True)
        return WRONG_CONFIG if isinstance(error, ConfigError) else FAILED
    tune_gc()
    own = config.node(name)
    log.info("listening", extra={"node": name, "api": own.api, "http": own.http, "peer": own.peer})
    manager = ServiceManager()
    async with node:
        loop.add_signal_handler(signal.SIGHUP, node.reload)
        # Now, not when the node takes part: for that it may have to wait for the others.
        manager.notify(READY="1", STATUS=f"node {name} of cluster {config.cluster.name}")
        pinging = loop.create_task(_ping(manager))
        stopping = loop.create_task(stop.wait())
        await asyncio.wait({stopping, node.failure}, return_when=asyncio.FIRST_COMPLETED)
        if node.failure.done():
            stopping.cancel()
            return _failed(node.failure.exception())
        log.info("leaving", extra={"node": name})
        manager.notify(STOPPING="1")
        await node.drain()
        pinging.cancel()
    log.info("stopped", extra={"node": name})
    return 0


async def _ping(manager: ServiceManager) -> None:
    """Shows that the event loop turns. A node that hangs for good is started anew."""
    while manager.watchdog_s is not None:
        manager.notify(WATCHDOG="1")
        await asyncio.sleep(manager.watchdog_s)


def _failed(error: BaseException | None) -> int:
    """The node cannot go on. What is on disk is sound: nothing was told that is not there."""
    if isinstance(error, MemoryError):
        log.critical("the node stops", extra={"why": "there is no memory left for this process"})
        return FAILED
    if isinstance(error, CoordError):
        log.critical("the node stops", extra={"why": error.message})
        return WRONG_CONFIG if isinstance(error, ConfigError) else FAILED
    log.critical("the node stops: an error that should not happen", exc_info=error)
    return FAILED


@main.command()
@click.option("--nodes", default=3, show_default=True, help="How many.")
def dev(nodes: int) -> None:
    """A whole cluster on this machine, with data in a temporary folder, until Ctrl-C."""
    sys.exit(run(_dev(nodes)))


async def _dev(nodes: int) -> int:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    folder = Path(tempfile.mkdtemp(prefix="coord-dev-"))
    try:
        async with LocalCluster(folder, nodes=nodes, usual_ports=True) as cluster:
            first = next(iter(cluster.nodes.values()))
            click.echo(
                f"{nodes} nodes are up, with one group: payments\n\n"
                f"  dashboard        http://{first.http}/\n"
                f"  for your shell   export COORD_ENDPOINTS={','.join(cluster.endpoints)}\n"
                f"  look at it       coordctl status\n"
                f"  logs and data    {folder}\n\n"
                f"Ctrl-C stops everything and removes the data."
            )
            await stop.wait()
    except CoordError as error:
        click.echo(f"coordd dev: {error.message}", err=True)
        return FAILED  # The folder stays: it has the nodes' logs.
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    main(prog_name="coordd")
