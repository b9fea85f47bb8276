"""Measures one thing on three real nodes. Every file measure_*.py here is one measurement: its
docstring says what is measured, its `measure(quick)` returns the figures by name."""

import argparse
import asyncio
import importlib
import inspect
import json
import pkgutil
import resource
import signal
import sys
from collections.abc import Mapping
from types import ModuleType

from coord.errors import CoordError
from tools.bench import cases
from tools.bench.timing import Times

OPTIONS = ("peers", "times", "minutes", "members", "streams", "seconds", "lease_ms", "tls")
"""Some measurements take these."""


def measurements() -> dict[str, str]:
    """Name -> module, as found beside this file."""
    return {
        module.name.replace("_", "-"): f"{cases.__name__}.{module.name}"
        for module in pkgutil.iter_modules(cases.__path__)
    }


def table(figures: Mapping[str, object]) -> str:
    width = max(map(len, figures)) + 2
    return "\n".join(f"{name:<{width}}{figure:>10}" for name, figure in figures.items())


async def run(module: ModuleType, **options: object) -> Mapping[str, object]:
    running = asyncio.current_task()
    assert running is not None
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, running.cancel)
    figures: Mapping[str, object] = await module.measure(**options)
    return figures


def main() -> None:
    found = measurements()
    options = argparse.ArgumentParser(prog="./scripts/bench", description=__doc__)
    options.add_argument("name", choices=found, nargs="?", help="with --peers: `peers`, if none")
    options.add_argument("--json", action="store_true", help="one JSON object; the table on stderr")
    options.add_argument(
        "--quick", action="store_true", help="fewer rounds: most take under a minute"
    )
    options.add_argument("--peers", help="beside these, such as etcd,zookeeper")
    options.add_argument(
        "--times",
        type=Times.read,
        help="for failovers: lease, heartbeat, and elections from and to, such as 300,75,100,130",
    )
    options.add_argument("--minutes", type=float, help="for `soak`: so long")
    options.add_argument(
        "--members", type=int, help="for `soak`, `members` and `overload`: so many"
    )
    options.add_argument(
        "--streams", type=int, help="for `members` and `overload`: connections they share"
    )
    options.add_argument(
        "--no-tls",
        dest="tls",
        action="store_false",
        default=None,
        help="for `overload`: without TLS and tokens",
    )
    options.add_argument("--seconds", type=float, help="for `members` and `overload`: so long")
    options.add_argument(
        "--lease", type=int, dest="lease_ms", help="for `members` and `overload`: in ms"
    )
    chosen = options.parse_args()
    if not chosen.name:
        if not chosen.peers:
            options.error("say what to measure")
        chosen.name = "peers"
    module = importlib.import_module(found[chosen.name])
    only = {name: value for name in OPTIONS if (value := getattr(chosen, name)) is not None}
    if unknown := only.keys() - inspect.signature(module.measure).parameters.keys():
        options.error(f"`{chosen.name}` does not know --{unknown.pop()}")
    # For nodes and crowds: the usual 1,024 open files are too few.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    try:
        figures = asyncio.run(run(module, quick=chosen.quick, **only))
    except asyncio.CancelledError:
        sys.exit(130)
    except (CoordError, TimeoutError) as error:
        sys.exit(f"nothing was measured: {error!r}")
    # A measurement may have a table of its own.
    told = getattr(module, "table", table)(figures)
    print(told, file=sys.stderr if chosen.json else sys.stdout, flush=True)
    if chosen.json:
        print(json.dumps(figures))


if __name__ == "__main__":
    main()
