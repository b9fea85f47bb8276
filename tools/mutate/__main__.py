"""The command line of `scripts/mutate`."""

import random
import signal
from pathlib import Path

import click

from tools.mutate import scope
from tools.mutate.campaign import copy_of, detect
from tools.mutate.mutants import Mutant, generate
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
def main(
    targets: tuple[str, ...], sample: int, seed: int | None, budget: float, refresh: bool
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
        drawn = random.Random(seed).sample(mutants, min(sample, len(mutants)))
        click.echo(f"seed {seed}: {len(drawn)} of {len(mutants)} mutants")
        survivors = 0
        try:
            records = []
            for file in scope.files(root, scope.TESTS, "test_*.py"):
                records += record(root, file, sources, refresh=refresh)
            for mutant in drawn:
                tests = choose(root, mutant, records, budget)
                if test := detect(root, mutant, tests):
                    click.echo(f"detected {mutant.name} by {test}")
                else:
                    survivors += 1
                    click.echo(f"SURVIVED {mutant.name} after {len(tests)} tests")
                    click.echo(mutant.diff((root / mutant.path).read_text()))
        except BrokenTests as error:
            raise click.ClickException(str(error)) from None
    click.echo(f"seed {seed}: {survivors} of {len(drawn)} mutants survived")


def _mutants(root: Path, sources: list[str], targets: tuple[str, ...]) -> list[Mutant]:
    mutants = [mutant for path in sources for mutant in generate(path, (root / path).read_text())]
    wanted: set[Mutant] = set()
    for target in targets:
        prefixes = tuple(target.removeprefix("./").rstrip("/") + end for end in "/:.")
        found = {mutant for mutant in mutants if f"{mutant.name}:".startswith(prefixes)}
        if not found:
            raise click.UsageError(f"{target} has no mutants. tools/mutate/scope.py has the scope.")
        wanted |= found
    return [mutant for mutant in mutants if not targets or mutant in wanted]


main(prog_name="scripts/mutate")
