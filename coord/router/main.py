"""The process of a router that agent.toml configures: `python -m coord.router.main STATE`."""

import os

# gRPC's fork handlers crash forked children. Read when grpc is imported.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

import asyncio
import logging
import signal
import sys
from pathlib import Path
from typing import Final

from coord.client.transport.directory import NodeDirectory
from coord.errors import CoordError
from coord.router.launch import Launch
from coord.router.nodes import Nodes
from coord.router.router import first_of
from coord.router.run import Reloads, protect_router, run_router
from coord.system.file_calls import in_serial_thread
from coord.system.logqueue import stderr

log = logging.getLogger("coord.router")

FIXED: Final = ("group", "protocol", "pooled", "to")
"""If a reload changes one of these, this process ends, and the agent starts the next."""


async def _run(state: Path) -> None:
    protect_router()
    stop, reload_due, reloads = asyncio.Event(), asyncio.Event(), Reloads()
    first = Launch.read(state)

    async def reload_when_due(launch: Launch) -> None:
        while await reload_due.wait():
            reload_due.clear()
            try:
                old, launch = launch, await in_serial_thread(Launch.read, state)
                before, now = old.settings, launch.settings
                if any(getattr(before, key) != getattr(now, key) for key in FIXED):
                    stop.set()
                elif launch != old or now.pgbouncer_config:
                    reloads.put_nowait((now, _connect(launch)))
            except Exception as error:  # No content of the file may end the router.
                log.error("keeping the previous settings: %s", error)

    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    loop.add_signal_handler(signal.SIGHUP, reload_due.set)
    routing = run_router(first.settings, _connect(first), stop, reloads)
    await first_of(routing, reload_when_due(first))


def _connect(launch: Launch) -> Nodes:
    return Nodes(
        launch.settings.group,
        launch.endpoints,
        tls=launch.tls,
        token=launch.token_file or launch.token or None,
        directory=NodeDirectory.of(launch.endpoints, launch.discover, launch.cluster),
    )


def main() -> None:
    logging.basicConfig(
        level=logging.INFO,
        format="%(asctime)s %(levelname)s router: %(message)s",
        handlers=[stderr],
    )
    try:
        asyncio.run(_run(Path(sys.argv[1])))
    except CoordError as error:
        log.error("%s", error.message)
        sys.exit(1)
    finally:
        stderr.flush()


if __name__ == "__main__":
    main()
