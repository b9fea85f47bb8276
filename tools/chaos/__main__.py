"""Inject faults into a real cluster and check coord's guarantees.

The nodes and the payment example run with every process in its own network namespace. They are
killed, frozen, partitioned, flooded and starved of resources, and they get power cuts, disk faults
and clock steps. The run checks that there were never two primaries, that no acknowledged payment
was lost or duplicated, and that every failover stayed within its bound.

A second group runs a program under coord-agent. Its hosts get blocked logs, slow and full state
disks, exhausted resources, frozen and killed processes, and clones, with and without a network cut.
The programs' own output must show that no two ran at once and that one ran after every fault.
A run of a minute or more begins with a program that stops answering, and one that leaks threads.

Three processes compete for two locks, and share the network faults of the payment example. No two
may hold a lock at once, each use must have a higher term, and both locks must be taken at the end.

Twelve further primaries, the bystanders, get no faults. None may lose its term while a majority of
nodes is healthy, unless this machine was starved at the time. To test that, the run starts with
faults of the largest minority of nodes: freezes, slow, hung and full disks, and slow links. With
--minority, the run has only these, and a starved machine is no excuse.

Next, the disks of all nodes hang or slow down together. With --only storage, that lasts for up to
30 s each time, and the bystanders must keep their terms through it.

For the last quarter of the run, both groups are in failsafe mode. They get outages of all nodes,
alone and with a cut, a killed or a frozen member, and are cut off from the nodes. The run checks
that primaries never overlap and that the groups recover. With --failsafe, it also checks that each
primary continues, stops and hands over on time, which needs a machine that is not overloaded.

At last, the agents and the router of a PostgreSQL group each get a shortage of descriptors, memory
and threads. No healthy server may be restarted, except for memory, and the router must then follow
a switchover. That adds about two minutes, so a run that is shorter than that omits it unless
--only selects it.

Throughout, a group that `status` calls ok for a while must serve its callers. After the faults of
all disks, before failsafe mode and at the end, the processes must come back to rest: none may use
clearly more CPU time, threads or descriptors than one of its kind did before the first fault.

Exit status:

    0   passed
    1   a safety guarantee was violated
    2   an outage lasted too long, a bystander lost its term, "ok" was not true, or a process did
        not come back to rest
    3   no result: the fault selection is invalid, the run was aborted, or this system cannot
        create namespaces or mount FUSE
"""

import argparse
import inspect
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
from tools.chaos.catalog import TARGETS, AnyFault, select
from tools.chaos.namespaces import UNSUPPORTED, build_namespace_prefix
from tools.chaos.nemesis import CLEAN, NO_FUSE, OUTAGE, VIOLATION

EXIT_STATUS = {CLEAN: 0, VIOLATION: 1, OUTAGE: 2}
"""Maps the nemesis's exit status to this program's. Any other status means no result."""
NO_RESULT = 3
SHORTEST_MINUTES = {"programs": 1, "databases": 2}
"""A shorter run has these targets only on request."""


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./scripts/chaos",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--minutes",
        type=float,
        default=3.0,
        help="how long to inject faults (default: %(default)g)",
    )
    parser.add_argument(
        "--nodes", type=int, choices=(3, 5), default=3, help="cluster size (default: 3)"
    )
    parser.add_argument(
        "--only",
        action="extend",
        type=split_patterns,
        default=[],
        metavar="FAULT",
        help='inject only these: a name ("without power"), a pattern ("guardian *"), a target '
        "(nodes, minority, storage, members, programs, agents, failsafe, databases) or a kind "
        "(disks, clocks); repeat the option or separate with commas",
    )
    parser.add_argument(
        "--skip",
        action="extend",
        type=split_patterns,
        default=[],
        metavar="FAULT",
        help="do not inject these; same syntax as --only",
    )
    parser.add_argument("--list", action="store_true", help="list the selected faults and exit")
    campaign = parser.add_mutually_exclusive_group()
    campaign.add_argument(
        "--minority",
        action="store_true",
        help="inject only the faults of a minority of nodes, for up to five leases each, and fail "
        "if a bystander with the default lease loses its term, even on a starved machine",
    )
    campaign.add_argument(
        "--failsafe",
        action="store_true",
        help="use failsafe mode for the whole run, give half of the time to its faults, and fail "
        "if a primary does not continue, stop or hand over on time",
    )
    parser.add_argument("--no-agents", action="store_true", help="run no programs under agents")
    parser.add_argument(
        "--agent",
        type=os.path.abspath,
        default=str(Path(sys.executable).with_name("coord-agent")),
        metavar="PATH",
        help="the coord-agent executable, such as an older release's; default: this checkout's",
    )
    parser.add_argument("--seed", type=int, help="repeat the faults of an earlier run, in order")
    parser.add_argument("--json", action="store_true", help="print only the result, as JSON")
    parser.add_argument("--keep", action="store_true", help="keep the logs even if the run passes")
    args = parser.parse_args()
    if not args.only:
        args.skip += [name for name, minutes in SHORTEST_MINUTES.items() if args.minutes < minutes]
    if args.minority:
        args.skip += [target for target in TARGETS if target != "minority"]
    return args


def split_patterns(text: str) -> list[str]:
    return [pattern.strip() for pattern in text.split(",") if pattern.strip()]


def summarize(fault: AnyFault) -> str:
    """Return the first line of a fault's docstring. Parameterized faults have none."""
    return (fault.__doc__ or "").partition("\n")[0] if inspect.isfunction(fault) else ""


def main() -> int:
    args = parse_options()
    try:
        selected = select(args.only, args.skip, ["agents"] if args.no_agents else [])
        if not (args.no_agents or shutil.which(args.agent)):
            raise ValueError(f"{args.agent} is not executable; give --agent a coord-agent")
    except ValueError as error:
        print(f"chaos cannot start: {error}", file=sys.stderr)
        return NO_RESULT
    if args.list:
        names = {target: sorted(faults) for target, faults in selected.items()}
        lines = (
            f"{target:<10}{name:<26}{summarize(selected[target][name])}".rstrip()
            for target in names
            for name in names[target]
        )
        print(json.dumps(names) if args.json else "\n".join(lines))
        return 0
    try:
        prefix = build_namespace_prefix()
    except OSError as error:
        print(
            f"chaos cannot create network namespaces: {error}\n"
            "Nothing was tested. Run it as root on Linux, with iproute2 and util-linux installed.",
            file=sys.stderr,
        )
        return UNSUPPORTED
    seed = random.randrange(1_000_000) if args.seed is None else args.seed
    folder = Path(tempfile.mkdtemp(prefix="coord-chaos-"))
    arguments = json.dumps(vars(args) | {"folder": str(folder), "seed": seed})
    command = [*prefix, sys.executable, "-m", "tools.chaos.nemesis", arguments]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with subprocess.Popen(command) as process:
        try:
            process.wait()
        except KeyboardInterrupt:
            process.kill()
    code = EXIT_STATUS.get(process.returncode, NO_RESULT)
    cgroups.remove(folder.name)
    if process.returncode == NO_FUSE or (code == 0 and not args.keep):
        shutil.rmtree(folder)
        return code
    if code == NO_RESULT:
        print("chaos was aborted and has no result", file=sys.stderr)
    print(f"seed {seed}; events, claims, ledger and logs are in {folder}", file=sys.stderr)
    return code


if __name__ == "__main__":
    sys.exit(main())
