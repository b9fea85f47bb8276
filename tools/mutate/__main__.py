"""The command line of `scripts/mutate`."""

import random
import signal
from pathlib import Path

import click

from tools.mutate import scope
from tools.mutate.campaign import copy_of, detect
from tools.mutate.changes import changed_lines
from tools.mutate.mutants import Mutant, generate
from tools.mutate.quick import detect_all
from tools.mutate.runner import BrokenTests
from tools.mutate.selection import choose, record


@click.command(context_settings={"show_default": True})
@click.argument("targets", nargs=-1)
@click.option("--sample", type=click.IntRange(1), default=100, help="How many mutants to draw.")
@click.option("--seed", type=int, help="Draws the same sample again. Random by default.")
@click.option(
    "--budget",
    type=click.FloatRange(0, min_open=True),
    default=30,
    help="A mutant survives after tests of this many CPU seconds.",
)
@click.option("--refresh", is_flag=True, help="Record again which lines each test runs.")
@click.option("--since", metavar="COMMIT", help="Mutate only the lines that have changed since.")
@click.option(
    "--tests",
    "test_paths",
    multiple=True,
    metavar="PATTERN",
    help="Use these test files or directories in place of the scope's. Can be repeated.",
)
@click.option(
    "--quick",
    is_flag=True,
    help="Import the code only once. Mutants of default arguments, and of what runs only during "
    "the import or in other programs, then survive.",
)
def main(
    targets: tuple[str, ...],
    *,
    sample: int,
    seed: int | None,
    budget: float,
    refresh: bool,
    since: str | None,
    test_paths: tuple[str, ...],
    quick: bool,
) -> None:
    """Test a random sample of mutants, and print each survivor as a diff.

    TARGETS limit the sample to directories, files, functions (FILE:CLASS.METHOD) or the mutants
    that an earlier run named. The exit code is 0 also if mutants survive, since some of them do
    not change behaviour.
    """
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    seed = random.randrange(10**6) if seed is None else seed
    with copy_of(Path.cwd()) as root:
        sources = scope.files(root, scope.SOURCES)
        mutants = _mutants(root, sources, targets)
        if since:
            mutants = _changed(mutants, since)
        if unknown := [path for path in test_paths if not scope.files(root, [path], "test_*.py")]:
            raise click.UsageError(f"{unknown[0]} has no tests. Give a path such as tests/core.")
        drawn = random.Random(seed).sample(mutants, min(sample, len(mutants)))
        click.echo(f"seed {seed}: {len(drawn)} of {len(mutants)} mutants")
        survivors = 0
        try:
            records = []
            for file in scope.files(root, test_paths or scope.TESTS, "test_*.py"):
                records += record(root, file, sources, refresh=refresh)
            chosen = {mutant: choose(root, mutant, records, budget) for mutant in drawn}
            one_by_one = (detect(root, mutant, tests) for mutant, tests in chosen.items())
            verdicts = detect_all(root, chosen) if quick else one_by_one
            for (mutant, tests), test in zip(chosen.items(), verdicts, strict=True):
                if test:
                    click.echo(f"detected {mutant.name} by {test}")
                else:
                    survivors += 1
                    click.echo(f"SURVIVED {mutant.name} after {len(tests)} tests")
                    click.echo(mutant.diff((root / mutant.path).read_text()))
        except BrokenTests as error:
            raise click.ClickException(str(error)) from None
    click.echo(f"seed {seed}: {survivors} of {len(drawn)} mutants survived")


def _mutants(root: Path, sources: list[str], targets: tuple[str, ...]) -> list[Mutant]:
    paths = tuple(target.removeprefix("./").partition(":")[0] for target in targets)
    sources = [path for path in sources if path.startswith(paths or "")]
    mutants = [mutant for path in sources for mutant in generate(path, (root / path).read_text())]
    wanted: set[Mutant] = set()
    for target in targets:
        prefixes = tuple(target.removeprefix("./").rstrip("/") + end for end in "/:.")
        found = {mutant for mutant in mutants if f"{mutant.name}:".startswith(prefixes)}
        if not found:
            raise click.UsageError(f"{target} has no mutants. tools/mutate/scope.py has the scope.")
        wanted |= found
    return [mutant for mutant in mutants if not targets or mutant in wanted]


def _changed(mutants: list[Mutant], commit: str) -> list[Mutant]:
    try:
        changed = changed_lines(Path.cwd(), commit)
    except ValueError as error:
        raise click.UsageError(f"--since needs a commit of this repository: {error}") from None
    return [
        mutant
        for mutant in mutants
        if any((mutant.path, line) in changed for line in range(mutant.line, mutant.end_line + 1))
    ]


main(prog_name="scripts/mutate")
