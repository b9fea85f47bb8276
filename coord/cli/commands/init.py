"""`coordctl init`: write the directory of a new cluster."""

import shlex
from pathlib import Path

import click

from coord.cli.options import DIRECTORY, CliSettings, Command


@click.command(cls=Command)
@click.argument("name")
@click.argument("hosts", metavar="HOST...", nargs=-1, required=True)
@click.option(
    "--dir", "directory", type=DIRECTORY, help="Where to write the files. Default: ./NAME."
)
def init(settings: CliSettings, name: str, hosts: tuple[str, ...], directory: Path | None) -> None:
    """Write the configuration and the certificates of a new cluster.

    Each HOST gets a node; three are recommended. It is written [NODE=][USER@]ADDRESS, with the IP
    address or DNS name at which both ssh and the other hosts reach it. The nodes are called n1, n2
    and so on by default. The command connects to no host, and overwrites nothing.

    \b
    Examples:
      coordctl init shop 10.0.0.1 10.0.0.2 10.0.0.3
      coordctl init lab a=anna@a.example b=anna@b.example c=anna@c.example
    """
    from coord.deployment.editing.new_cluster import create_cluster

    directory = directory or Path(name)
    warnings = create_cluster(directory, name, hosts)
    if settings.as_json:
        settings.show_json({"directory": str(directory), "warnings": warnings})
        return
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)
    click.echo(f"Wrote cluster.toml, deploy.toml and certs/ to {directory}.")
    click.echo("Back up the keys in certs/: git ignores them, and they control the cluster.")
    click.echo("Next:")
    click.echo(f"  cd {shlex.quote(str(directory))}")
    click.echo("  coordctl service add NAME -- PROGRAM...    # or: NAME --database postgres")
    click.echo("  coordctl deploy")
