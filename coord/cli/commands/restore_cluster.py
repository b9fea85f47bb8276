"""`coordctl restore-cluster`: restores a cluster that `deploy` has installed."""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from coord.cli.commands.deploy import wheels_option
from coord.cli.options import CliSettings, Command
from coord.cli.output.render import WARN, colorize, printable, table, wrap
from coord.errors import CoordError

HEADERS = ("MEMBER", ">LAST TERM", "WAS PROMOTABLE", ">TIMELINE", ">POSITION", "STATE")


@click.command("restore-cluster", cls=Command)
@click.option(
    "--lost",
    multiple=True,
    metavar="NAME[=ADDRESS]",
    help="A host whose machine cannot return, with the new one's [USER@]ADDRESS if that differs. "
    "Repeat it for each.",
)
@click.option(
    "--backup",
    "file",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="[HOST:]FILE",
    help="Restore this file. Default: the data of the most advanced surviving node.",
)
@click.option("--dry-run", is_flag=True, help="Check the hosts and show the plan; change nothing.")
@wheels_option
@click.option("--yes", is_flag=True, help="Accept the plan. It does not confirm the lost hosts.")
def restore_cluster(
    settings: CliSettings,
    lost: tuple[str, ...],
    file: Path | None,
    dry_run: bool,
    wheels: Path | None,
    yes: bool,
) -> None:
    """Restore a deployed cluster that has lost the majority of its nodes.

    Stops the surviving nodes, installs the new machines, and starts a cluster with a new id. You
    confirm that the lost hosts cannot return by typing their names; a script writes them to
    standard input. After a failure, run it again to continue.

    \b
    Examples:
      coordctl restore-cluster --lost n2 --lost n3
      coordctl restore-cluster --lost n2=10.0.0.4 --lost n3=anna@10.0.0.5
    """
    # Imported here, because other commands should not wait for these modules.
    from coord.cli.backup_file import read_content
    from coord.cli.site import open_site, read_wheels
    from coord.deployment.layout import HOST_NAME
    from coord.deployment.restore.session import Restore
    from coord.deployment.restore.sources import StateSource

    addresses = dict(one.partition("=")[::2] for one in lost)
    if len(addresses) < len(lost) or not all(map(HOST_NAME.fullmatch, addresses)):
        raise click.UsageError("give each lost host once, as in: --lost n2 --lost n3=10.0.0.5")
    if file and not (file.exists() or ":" in str(file)):
        raise click.BadParameter(f"File '{file}' does not exist.", param_hint="'--backup'")
    site, dependencies = open_site(settings), read_wheels(wheels)
    given: StateSource | str | None = None
    if file:
        given = StateSource.of(str(file), read_content(file)) if file.exists() else str(file)

    def confirm() -> None:
        if addresses:
            _confirm_lost(list(addresses))
        if not yes:
            site.console.confirm("Restore the cluster?")

    with site.console.progress_only():
        result = Restore(site, addresses, given, dependencies).run(confirm, dry_run=dry_run)
    settings.show_result(result, ["Dry run, nothing changed."] if dry_run else [*_describe(result)])


def _confirm_lost(names: list[str]) -> None:
    warning = (
        "A lost host cannot be told from one that is only cut off. If old machines still run, or "
        "ever start again, a service can have two primaries."
    )
    click.echo(colorize(wrap(warning, err=True), WARN), err=True)
    click.echo(f"To confirm that they cannot return, type `{' '.join(names)}`:", err=True)
    if not sys.stdin or set(sys.stdin.readline().replace(",", " ").split()) != set(names):
        raise CoordError(
            "nothing was changed, because the lost hosts were not confirmed: type their names, or "
            "write them to standard input"
        )


def _describe(result: dict[str, Any]) -> Iterator[str]:
    yield f"The cluster runs again, with the id '{result['cluster_id']}'."
    for group in result["waiting"]:
        yield ""
        yield f"{group['group']} has no primary:"
        yield from (wrap(f" ! {printable(one)}", indent="   ") for one in group["warnings"])
        rows = [
            [
                one["member"],
                str(one["last_term"] or "-"),
                "yes" if one["promotable"] else "-",
                str(one["timeline"] or "-"),
                str(one["position"] or "-"),
                one["state"],
            ]
            for one in group["members"]
        ]
        yield from table(HEADERS, rows)
    if behind := result["need_deploy"]:
        yield ""
        yield "These have not joined, and follow when `coordctl deploy` restarts them:"
        yield from (f"  {one['unit']} on {one['host']}" for one in behind)
    yield ""
    yield from (wrap(f"warning: {one}") for one in result["warnings"])
    yield "Once every database has a primary, finish with: coordctl deploy"
