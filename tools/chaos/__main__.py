"""Runs a cluster and the payment example with every process on a host of its own, kills, freezes,
parts, starves and floods them, cuts their power, spoils their disks and turns their clocks, and
checks that there were never two primaries, that no acknowledged payment was lost or made twice, and
that somebody was primary again in time.

A second group runs a program under coord-agent. Its hosts get blocked logs, slow and full state
disks, exhausted resources, frozen and killed processes, and clones, with and without a network cut.
The programs' own output must show that no two ran at once and that one ran after every fault.

Exit: 0 all fine; 1 a promise was broken; 2 an outage lasted too long; 3 nothing was found out."""

import argparse
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tools.chaos import cgroups
from tools.chaos.catalog import select
from tools.chaos.namespaces import UNSUPPORTED, build_namespace_prefix

VERDICTS = {100: 0, 101: 1, 102: 2}
"""What havoc.py ends with, and this program then. Anything else was an accident."""
NOTHING_PROVED = 3


def parse_options() -> argparse.Namespace:
    options = argparse.ArgumentParser(prog="./scripts/chaos", description=__doc__)
    options.add_argument("--minutes", type=float, default=3.0, help="default: %(default)s")
    options.add_argument("--nodes", type=int, choices=(3, 5), default=3, help="default: 3")
    options.add_argument(
        "--only",
        action="extend",
        type=split_patterns,
        default=[],
        metavar="FAULT",
        help='inject only these: a name ("without power"), a pattern ("guardian *") or a target '
        "(nodes, members, agents); repeat the option or separate with commas",
    )
    options.add_argument(
        "--skip",
        action="extend",
        type=split_patterns,
        default=[],
        metavar="FAULT",
        help="do not inject these; same syntax as --only",
    )
    options.add_argument("--list", action="store_true", help="list the selected faults and exit")
    options.add_argument("--no-agents", action="store_true", help="run no programs under agents")
    options.add_argument(
        "--agent",
        type=os.path.abspath,
        default=str(Path(sys.executable).with_name("coord-agent")),
        metavar="PATH",
        help="the coord-agent executable, such as an older release's; default: this checkout's",
    )
    options.add_argument("--seed", type=int, help="the same faults in the same order")
    options.add_argument("--json", action="store_true", help="one JSON object, nothing else")
    options.add_argument("--keep", action="store_true", help="keep all logs even if all was fine")
    return options.parse_args()


def split_patterns(text: str) -> list[str]:
    return [pattern.strip() for pattern in text.split(",") if pattern.strip()]


def main() -> int:
    chosen = parse_options()
    try:
        selected = select(chosen.only, chosen.skip, ["agents"] if chosen.no_agents else [])
        if not (chosen.no_agents or shutil.which(chosen.agent)):
            raise ValueError(f"{chosen.agent} is not executable; give --agent a coord-agent")
    except ValueError as error:
        print(f"chaos cannot start: {error}", file=sys.stderr)
        return NOTHING_PROVED
    if chosen.list:
        names = {target: sorted(faults) for target, faults in selected.items()}
        lines = (f"{target:<9}{name}" for target in names for name in names[target])
        print(json.dumps(names) if chosen.json else "\n".join(lines))
        return 0
    try:
        apart = build_namespace_prefix()
    except OSError as error:
        print(
            f"chaos needs hosts of its own, and this system lets it make none: {error}\n"
            "Nothing was run, so nothing is claimed. As root on Linux, with iproute2 and "
            "util-linux, it can.",
            file=sys.stderr,
        )
        return UNSUPPORTED
    seed = random.randrange(1_000_000) if chosen.seed is None else chosen.seed
    folder = Path(tempfile.mkdtemp(prefix="coord-chaos-"))
    arguments = json.dumps(vars(chosen) | {"folder": str(folder), "seed": seed})
    command = [*apart, sys.executable, "-m", "tools.chaos.nemesis", arguments]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with subprocess.Popen(command) as running:
        try:
            code = VERDICTS.get(running.wait(), NOTHING_PROVED)
        except KeyboardInterrupt:
            running.kill()
            code = NOTHING_PROVED
    cgroups.remove(folder.name)
    if code == 0 and not chosen.keep:
        shutil.rmtree(folder)
        return code
    if code == NOTHING_PROVED:
        print("chaos broke off: nothing is claimed", file=sys.stderr)
    print(f"seed {seed}; story, claims, ledger and logs are in {folder}", file=sys.stderr)
    return code


if __name__ == "__main__":
    sys.exit(main())
