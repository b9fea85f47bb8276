"""`python -m coord.sim`: looks for runs in which a cluster breaks its word."""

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
from coord.sim.campaign import Kind, Tally, run_all, shrink
from coord.sim.mutants import catalog as mutants
from coord.sim.runner import Result
from coord.system import SystemClock, process_cpu_s

PROGRESS_S = 5
COMMAND = "scripts/simulate"
clock = SystemClock()


def parser() -> argparse.ArgumentParser:
    found = argparse.ArgumentParser(
        prog=COMMAND,
        description="Runs whole clusters on simulated clocks, links and disks, breaks whatever can "
        "break, and checks that there are never two primaries, that nothing acknowledged is lost, "
        "and that order returns. Exit: 0 all fine, 1 a promise was broken, 2 order did not return.",
    )
    found.add_argument("--seeds", type=int, metavar="N", help="so many runs (default: 20)")
    found.add_argument("--from", type=int, default=1, dest="first", metavar="K", help="first seed")
    found.add_argument("--minutes", type=float, metavar="M", help="stop after so long")
    found.add_argument("--jobs", type=int, default=1, metavar="J", help="processes (default: 1)")
    found.add_argument("--json", action="store_true", help="print the figures as one object")
    found.add_argument("--trace", action="store_true", help="tell what happens in each run")
    found.add_argument("--until", type=float, metavar="S", help="only the first S virtual seconds")
    found.add_argument("--config", type=Path, help="nodes, groups and times of a cluster.toml")
    found.add_argument("--shrink", action="store_true", help="find fewer faults that still fail")
    found.add_argument(
        "--faults", type=_numbers, metavar="1,5,9", help="of each seed's faults only these"
    )
    found.add_argument(
        "--mutants",
        nargs="*",
        metavar="NAME",
        help="take safeguards out, one at a time, and show that this is noticed within "
        f"{mutants.RUNS_MAX} runs, most of which take a second (default: all)",
    )
    return found


def _numbers(text: str) -> list[int]:
    return [int(number) for number in text.split(",") if number]


def main(arguments: Sequence[str] | None = None) -> int:
    args = parser().parse_args(arguments)
    if args.mutants is not None:
        return _hunt_all(args)
    kind = Kind(args.config)
    try:
        kind.options("1")
    except ConfigError as error:
        print(error.message, file=sys.stderr)
        return 2
    # Whoever ends this process ends those that it started, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    tally = Tally()
    told_s = clock.engine_s()
    with suppress(KeyboardInterrupt):  # Whoever stops a campaign wants to know how far it came.
        for result in _results(args, kind):
            tally.add(result)
            if result.failed:
                _tell_failure(args, kind, result)
            if clock.engine_s() - told_s > PROGRESS_S:
                told_s = clock.engine_s()
                print(_sentence(tally), file=sys.stderr, flush=True)
    cpu_s = sum(os.times()[:4])
    if args.json:
        spent = {
            "cpu_seconds": round(cpu_s, 1),
            "faults_per_cpu_second": round(tally.faults_per_cpu_s),
            "virtual_hours_per_cpu_minute": round(tally.virtual_s / 60 / cpu_s, 1),
        }
        print(json.dumps(tally.figures() | spent))
    else:
        print(f"{_sentence(tally)}; {tally.faults_per_cpu_s:.0f} faults a second of CPU")
    return tally.exit_code


def _hunt_all(args: argparse.Namespace) -> int:
    """A line for each mutant. 1: one of them was not found."""
    try:
        wanted = mutants.named(args.mutants)
    except KeyError as error:
        known = ", ".join(mutant.name for mutant in mutants.MUTANTS)
        print(f"there is no mutant {error}; there are: {known}", file=sys.stderr)
        return 2
    seeds = [str(args.first + number) for number in range(args.seeds or mutants.RUNS_MAX)]
    survivors, total_s, told = 0, 0.0, []
    for mutant in wanted:
        started_s = process_cpu_s()
        hunt = mutants.hunt(mutant, seeds)
        seconds = process_cpu_s() - started_s
        survivors += hunt.result is None
        total_s += seconds
        seed = hunt.result.seed if hunt.result else "-"
        told.append({"name": mutant.name, "seed": seed, "seconds": round(seconds, 1)})
        print(
            f"{mutant.name:26}  seed {seed:>4}  {seconds:6.1f} s  without: {mutant.without}"
            f"\n{'':26}  {hunt.finding}",
            file=sys.stderr if args.json else sys.stdout,
            flush=True,
        )
    found = f"{len(wanted) - survivors} of {len(wanted)} found, in {total_s:.0f} s of CPU"
    print(json.dumps(told) if args.json else found)
    return 1 if survivors else 0


def _results(args: argparse.Namespace, kind: Kind) -> Iterator[Result]:
    if args.trace or args.until or args.faults is not None:
        trace = print if args.trace else None
        for number in range(args.first, args.first + (args.seeds or 1)):
            yield kind.run(str(number), only=args.faults, until_s=args.until, trace=trace)
        return
    yield from run_all(kind, _seeds(args), args.jobs)


def _seeds(args: argparse.Namespace) -> Iterator[str]:
    end_s = clock.engine_s() + args.minutes * 60 if args.minutes else None
    wanted = args.seeds or (None if args.minutes else 20)
    for number in count(args.first):
        if wanted is not None and number >= args.first + wanted:
            return
        if end_s is not None and clock.engine_s() >= end_s:
            return
        yield str(number)


def _sentence(tally: Tally) -> str:
    figures = tally.figures()
    return (
        f"{figures['runs']} runs, {figures['faults']} faults, {figures['virtual_hours']} virtual "
        f"hours: {figures['violations']} broke a promise, {figures['liveness_failures']} did not "
        f"come to order"
    )


def _tell_failure(args: argparse.Namespace, kind: Kind, result: Result) -> None:
    again = f"{COMMAND} --from {result.seed} --seeds 1"
    if args.config:
        again += f" --config {args.config}"
    if args.shrink and args.faults is None:
        kept = shrink(kind, result, lambda line: print(f"  {line}", file=sys.stderr, flush=True))
        again += f" --faults {','.join(map(str, kept))}"
    elif args.faults is not None:
        again += f" --faults {','.join(map(str, args.faults))}"
    what = "A PROMISE WAS BROKEN" if result.violations else "NO ORDER"
    print(f"seed {result.seed}: {what}", file=sys.stderr)
    for finding in result.violations or result.unsettled:
        print(f"  {finding}", file=sys.stderr)
    print(f"  again: {again} --trace", file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main())
