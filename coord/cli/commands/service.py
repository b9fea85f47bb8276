"""`coordctl service`: add a program or a database to a cluster's directory."""

from functools import partial
from pathlib import Path
from typing import Any

import click

from coord.cli.options import CliSettings, CommandGroup
from coord.net.addresses import join_address

port_option = partial(click.option, type=click.IntRange(1, 65_535), metavar="PORT")


@click.group(cls=CommandGroup)
def service() -> None:
    """Add a program or a database to a cluster's directory."""


@service.command()
@click.argument("name")
@click.argument("command", metavar="[-- PROGRAM [ARGS]...]", nargs=-1)
@click.option(
    "--database",
    type=click.Choice(["postgres", "mariadb", "mysql"]),
    help="Run a new database instead of a program. Debian has no MySQL package, so install that"
    " yourself.",
)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="A host's name in deploy.toml, or a new host without a node as [NAME=][USER@]ADDRESS;"
    " repeatable. Default: all hosts.",
)
@port_option(
    "--port",
    help="The port on which it listens. A program is healthy while that accepts connections."
    " Default for a database: 5432 or 3306.",
)
@click.option(
    "--http-check",
    metavar="PATH",
    help="The program speaks HTTP, and is healthy while a request for this path succeeds.",
)
@click.option(
    "--virtual-ip", metavar="ADDRESS/PREFIX", help="Keep this address on the primary's host."
)
@port_option(
    "--router",
    help="Run a router on each of the hosts, which leads callers from this port to the primary.",
)
@port_option(
    "--read-router",
    help="For a database: run a router on each of the hosts, which spreads callers from this port"
    " over the standbys. They may not see the latest commits.",
)
@click.option(
    "--protocol",
    type=click.Choice(["http", "grpc", "tcp"]),
    help="What a program's callers speak to its router. Default: http with --http-check, and"
    " otherwise tcp.",
)
@click.option(
    "--pool-transactions",
    is_flag=True,
    help="For postgres: the callers of --router share server connections through PgBouncer, and"
    " stay connected in a switchover. After each transaction, they lose SET, advisory locks,"
    " temporary tables, LISTEN and, on Debian 12, prepared statements.",
)
def add(settings: CliSettings, /, name: str, hosts: tuple[str, ...], **options: Any) -> None:
    """Write the files of a service that runs on one host at a time.

    Run it in the directory from `coordctl init`. It adds a group and access rules to cluster.toml,
    and writes services/NAME/ and a certificate for each host. A database gets synchronous
    replication, and a user and a database for the application. For other settings, edit the files.
    The command connects to no host, and overwrites nothing.

    \b
    Examples:
      coordctl service add web --port 8000 --virtual-ip 10.0.0.100/24 -- python3 -m http.server
      coordctl service add orders --database postgres --router 6432 --read-router 6433
    """
    from coord.deployment.new_service import add_service
    from coord.deployment.service_texts import APP_PASSWORD, NewService

    new = NewService(name=name, **{key: value for key, value in options.items() if value})
    addresses, warnings = add_service(Path(), new, hosts)
    folder = new.paths.source
    login = {"user": new.application, "password_file": f"{folder}/{APP_PASSWORD}"}
    if settings.as_json:
        result = {"directory": folder, "hosts": list(addresses), "warnings": warnings}
        settings.show_json(result | (login if new.database else {}))
        return
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)
    click.echo(f"Added {name} on {', '.join(addresses)}. Its files are in {folder}/.")
    for callers, listen in (("Callers", new.router), ("Callers that only read", new.read_router)):
        if listen:
            routers = ", ".join(join_address(address, listen) for address in addresses.values())
            click.echo(f"{callers} connect to any of {routers}.")
    if new.database:
        click.echo(
            f"The application's user and database are called {login['user']}, and its password is "
            f"in {login['password_file']}."
        )
    click.echo("Next:")
    click.echo("  coordctl deploy")
    click.echo(f"  coordctl drill run {name}")
