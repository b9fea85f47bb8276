"""Confirmation prompts for dangerous operations."""

import sys

import click

from coord.cli.output.errors import FAILED
from coord.system.terminal import fit, terminal_width


def confirm_or_exit(question: str) -> None:
    """Ask on stderr, and exit with 1 unless the answer is yes. End of input counts as no."""
    if width := terminal_width(sys.stderr):
        question = fit(question, width - len(" [y/N]: yes"))
    try:
        confirmed = click.confirm(question, err=True)
    except click.Abort:
        confirmed = False
        click.echo(err=True)
    if not confirmed:
        click.echo("Nothing was done. To skip this prompt in a script, add --yes.", err=True)
        click.get_current_context().exit(FAILED)
