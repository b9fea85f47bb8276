"""Checks clients against the rules of the member protocol, on three real nodes.

docs/reference/conformance.md says what an executable must do. The exit status is 0 if all pass, 1
if one fails, and 2 if one cannot be checked.
"""

import argparse
import asyncio
import json
import os
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from coord.errors import Unavailable
from tools.conformance.clients import prepare
from tools.conformance.errors import BadExecutable
from tools.conformance.nodes import running_nodes
from tools.conformance.report import as_text, summarize
from tools.conformance.runner import Runner
from tools.conformance.scenarios import SCENARIOS

TICK_S = 0.05


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/conformance", description=__doc__)
    add = parser.add_argument
    add(
        "executables",
        nargs="+",
        metavar="EXECUTABLE",
        help="a command, in quotes if it has arguments; or python, go, java, node or javascript",
    )
    add("--rounds", type=int, default=1, metavar="N", help="run each scenario N times")
    add(
        "--scenario",
        action="append",
        choices=list(SCENARIOS),
        metavar="NAME",
        help="run only this one; may be repeated: %(choices)s",
    )
    add("--json", action="store_true", help="print the report as JSON")
    add(
        "--busy-host",
        action="store_true",
        help="repeat a scenario with a longer lease if a stall can explain its failure, and do "
        "not judge how long a failover takes",
    )
    add("--directory", default=".", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    return options


async def check(options: argparse.Namespace, folder: Path) -> dict[str, Any]:
    clients = [prepare(argument, folder) for argument in dict.fromkeys(options.executables)]
    stall_s = 0.0

    async def measure_stalls() -> None:
        nonlocal stall_s
        while True:
            due = time.monotonic() + TICK_S
            await asyncio.sleep(TICK_S)
            stall_s = max(stall_s, time.monotonic() - due)

    async with running_nodes(folder) as nodes:
        runner = Runner(clients, nodes, folder, busy_host=options.busy_host)
        await runner.check_contract()
        measuring = asyncio.create_task(measure_stalls())
        for number in range(1, options.rounds + 1):
            await runner.round(options.scenario or list(SCENARIOS))
            failed = sum(bool(o.findings) for each in runner.outcomes.values() for o in each)
            print(f"round {number} of {options.rounds}: {failed} failed so far", file=sys.stderr)
        measuring.cancel()
    summaries = [summarize(c.name, runner.outcomes[c], runner.repeated[c]) for c in clients]
    return {
        "passed": all(summary["passed"] for summary in summaries),
        "rounds": options.rounds,
        "longest_stall_ms": round(stall_s * 1000),
        "executables": summaries,
    }


def main() -> None:
    options = parse()
    os.chdir(options.directory)
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        del os.environ[name]  # They describe the user's own cluster.
    folder = Path(tempfile.mkdtemp(prefix="coord-conformance-"))
    report = None
    try:
        report = asyncio.run(check(options, folder))
    except* (BadExecutable, Unavailable) as errors:
        error: Exception = errors
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        print(f"error: {error}", file=sys.stderr)
        print(f"See docs/reference/conformance.md, and the logs in {folder}", file=sys.stderr)
    if report is None:
        sys.exit(2)
    if options.json:
        print(json.dumps(report, indent=2))
    else:
        for summary in report["executables"]:
            print(*as_text(summary), "", sep="\n")
        print(f"longest stall of the kit itself: {report['longest_stall_ms']} ms")
    if not any(summary["findings"] or summary["repeated"] for summary in report["executables"]):
        shutil.rmtree(folder)
    sys.exit(0 if report["passed"] else 1)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
