"""Command-line interface of the simulator: `python -m tools.sim`."""

import argparse
import json
import os
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path

from coord.errors import ConfigError
from coord.system import SystemClock, process_cpu_s
from tools.sim.campaign import Campaign, Summary, run_all, shrink
from tools.sim.mutants import catalog as mutants
from tools.sim.runner import RunResult, failsafe_options

LOG_EVERY_S = 5
COMMAND = "scripts/simulate"
KINDS = ("failsafe", "minority", "locks", "overload", "slow_disks", "vouching")
clock = SystemClock()


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=COMMAND,
        description="Simulate clusters with injected clock, network, disk and process faults. "
        "Checks safety (at most one primary, nothing acknowledged is lost) and liveness (the "
        "cluster recovers once the faults stop, and trouble in a minority of nodes costs no "
        "primary its term). Exit status: 0 success, 1 safety violation "
        "or undetected mutant, 2 liveness failure or invalid input.",
    )
    parser.add_argument(
        "--seeds", type=int, metavar="N", help="number of seeds to run (default: 20)"
    )
    parser.add_argument(
        "--from", type=int, default=1, dest="first", metavar="K", help="first seed (default: 1)"
    )
    parser.add_argument(
        "--minutes", type=float, metavar="M", help="start no new run after M minutes"
    )
    parser.add_argument(
        "--total-faults", type=int, metavar="N", help="stop once the runs have injected N faults"
    )
    parser.add_argument(
        "--jobs", type=int, default=1, metavar="J", help="worker processes (default: 1)"
    )
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    parser.add_argument("--trace", action="store_true", help="print the events of each run")
    parser.add_argument(
        "--until", type=float, metavar="S", help="stop each run after S simulated seconds"
    )
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument(
        "--config", type=Path, help="take nodes, groups and timing from this cluster.toml"
    )
    kind.add_argument(
        "--failsafe",
        action="store_true",
        help="run only small groups in failsafe mode, with dense faults; with --mutants, test the "
        "mutants of failsafe mode in these same runs",
    )
    kind.add_argument(
        "--overload",
        action="store_true",
        help="give the nodes many members and too little CPU",
    )
    kind.add_argument(
        "--minority",
        action="store_true",
        help="trouble only a minority of nodes, with slow, hung and full disks, slow links and "
        "freezes; no primary may lose its term",
    )
    kind.add_argument(
        "--locks",
        action="store_true",
        help="let members take and release locks, in groups of their own and beside a service",
    )
    kind.add_argument(
        "--slow-disks",
        action="store_true",
        help="slow down or stall the disks of most or all nodes; no primary may lose its term",
    )
    kind.add_argument(
        "--vouching",
        action="store_true",
        help="let the nodes vouch for every heartbeat, under the faults of an ordinary run",
    )
    parser.add_argument(
        "--shrink",
        action="store_true",
        help="reduce a failing run to the few faults that reproduce it",
    )
    parser.add_argument(
        "--faults",
        type=_numbers,
        metavar="1,5,9",
        help="inject only the faults with these numbers, as shown by --trace",
    )
    parser.add_argument(
        "--mutants",
        nargs="*",
        metavar="NAME",
        help="mutation test: disable each named safeguard in turn (default: all) and require a "
        f"failure within {mutants.RUNS_MAX} runs of about a second each",
    )
    return parser


def _numbers(text: str) -> list[int]:
    return [int(number) for number in text.split(",") if number]


def main(arguments: Sequence[str] | None = None) -> int:
    args = build_parser().parse_args(arguments)
    if args.mutants is not None:
        return _run_mutants(args)
    campaign = Campaign(args.config, **{kind: getattr(args, kind) for kind in KINDS})
    try:
        campaign.options("1")
    except ConfigError as error:
        print(error.message, file=sys.stderr)
        return 2
    summary = Summary()
    logged_s = clock.engine_s()
    with suppress(KeyboardInterrupt):  # Print the summary after Ctrl-C too.
        for result in _results(args, campaign):
            summary.add(result)
            if result.failed:
                _print_failure(args, campaign, result)
            if clock.engine_s() - logged_s > LOG_EVERY_S:
                logged_s = clock.engine_s()
                print(_format_summary(summary), file=sys.stderr, flush=True)
            if args.total_faults and summary.faults >= args.total_faults:
                break
    cpu_s = sum(os.times()[:4])
    if args.json:
        spent = {
            "cpu_seconds": round(cpu_s, 1),
            "faults_per_cpu_second": round(summary.faults_per_cpu_s),
            "virtual_hours_per_cpu_minute": round(summary.virtual_s / 60 / cpu_s, 1),
        }
        print(json.dumps(summary.stats() | spent))
    else:
        print(f"{_format_summary(summary)}; {summary.faults_per_cpu_s:.0f} faults per CPU second")
    return summary.exit_code


def _run_mutants(args: argparse.Namespace) -> int:
    """Prints the result for each mutant. Returns 1 if one was not detected."""
    try:
        selected = mutants.select_mutants(args.mutants)
    except KeyError as error:
        names = ", ".join(mutant.name for mutant in mutants.MUTANTS)
        print(f"unknown mutant {error}; choose from: {names}", file=sys.stderr)
        return 2
    if args.failsafe and not args.mutants:
        selected = [mutant for mutant in selected if mutant.failsafe]
    seeds = [str(args.first + number) for number in range(args.seeds or mutants.RUNS_MAX)]
    survivors, total_s, rows = 0, 0.0, []
    for mutant in selected:
        started_s = process_cpu_s()
        outcome = mutants.run_mutant(mutant, seeds, failsafe_options if args.failsafe else None)
        seconds = process_cpu_s() - started_s
        survivors += outcome.result is None
        total_s += seconds
        seed = outcome.result.seed if outcome.result else "-"
        rows.append({"name": mutant.name, "seed": seed, "seconds": round(seconds, 1)})
        print(
            f"{mutant.name:27}  seed {seed:>4}  {seconds:6.1f} s  disabled: {mutant.safeguard}"
            f"\n{'':27}  {outcome.description}",
            file=sys.stderr if args.json else sys.stdout,
            flush=True,
        )
    total = f"{len(selected) - survivors} of {len(selected)} detected, in {total_s:.0f} s of CPU"
    print(json.dumps(rows) if args.json else total)
    return 1 if survivors else 0


def _results(args: argparse.Namespace, campaign: Campaign) -> Iterator[RunResult]:
    if args.trace or args.until or args.faults is not None:
        trace = print if args.trace else None
        for number in range(args.first, args.first + (args.seeds or 1)):
            yield campaign.run(str(number), only=args.faults, until_s=args.until, trace=trace)
        return
    yield from run_all(campaign, _seeds(args), args.jobs)


def _seeds(args: argparse.Namespace) -> Iterator[str]:
    end_s = clock.engine_s() + args.minutes * 60 if args.minutes else None
    limit = args.seeds or (None if args.minutes or args.total_faults else 20)
    for number in count(args.first):
        if limit is not None and number >= args.first + limit:
            return
        if end_s is not None and clock.engine_s() >= end_s:
            return
        yield str(number)


def _format_summary(summary: Summary) -> str:
    stats = summary.stats()
    failsafe = (
        f"; in failsafe mode: {summary.faults_in_failsafe} faults, {summary.extensions} extensions "
        f"by promises, {summary.takeovers} takeovers after promises"
    )
    minority = (
        f"; with a troubled minority: {summary.minority_runs} runs, "
        f"{summary.healthy_primary_s:.0f} s of healthy primaries"
    )
    vouched = f"; {summary.vouched} vouched heartbeats"
    return (
        f"{stats['runs']} runs, {stats['faults']} faults, {stats['virtual_hours']} simulated "
        f"hours: {stats['violations']} safety violations, {stats['liveness_failures']} liveness "
        f"failures{failsafe if summary.extensions else ''}"
        f"{minority if summary.minority_runs else ''}{vouched if summary.vouched else ''}"
    )


def _print_failure(args: argparse.Namespace, campaign: Campaign, result: RunResult) -> None:
    command = f"{COMMAND} --from {result.seed} --seeds 1"
    if args.config:
        command += f" --config {args.config}"
    for kind in KINDS:
        if getattr(args, kind):
            command += f" --{kind.replace('_', '-')}"
    if args.shrink and args.faults is None:
        kept = shrink(
            campaign, result, lambda line: print(f"  {line}", file=sys.stderr, flush=True)
        )
        command += f" --faults {','.join(map(str, kept))}"
    elif args.faults is not None:
        command += f" --faults {','.join(map(str, args.faults))}"
    label = "SAFETY VIOLATION" if result.violations else "LIVENESS FAILURE"
    print(f"seed {result.seed}: {label}", file=sys.stderr)
    for violation in result.violations or result.liveness_failures:
        print(f"  {violation}", file=sys.stderr)
    print(f"  reproduce: {command} --trace", file=sys.stderr, flush=True)


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the worker processes are terminated too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    sys.exit(main())
