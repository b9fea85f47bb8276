"""The command line of `scripts/long/model-check`."""

import shutil
import sys

import click

from tools.model.checks import CHECKS, SpinError, run_check

NAMES = [*sorted({check.model for check in CHECKS}), *(check.name for check in CHECKS)]


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(NAMES))
def main(names: tuple[str, ...]) -> None:
    """Check the named models or configurations; by default, all.

    With all rules, no state may have two primaries. With one rule removed, Spin must find one.
    """
    if not (shutil.which("spin") and shutil.which("gcc")):
        raise click.ClickException("Spin and a C compiler are required: apt install spin gcc")
    unexpected = 0
    for check in CHECKS:
        if names and check.name not in names and check.model not in names:
            continue
        try:
            result = run_check(check)
        except SpinError as error:
            raise click.ClickException(f"{check.name}: {error}") from None
        expected = result.two_primaries == bool(check.without)
        unexpected += not expected
        found = "two primaries" if result.two_primaries else "safe"
        verdict = "" if expected else "  UNEXPECTED"
        click.echo(f"{check.name:<28} {found:<14} {result.states:>11,} states{verdict}")
    sys.exit(1 if unexpected else 0)


main(prog_name="scripts/long/model-check")
