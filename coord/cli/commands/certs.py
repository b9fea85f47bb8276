"""`coordctl certs ...`: a small certificate authority, to get started."""

from pathlib import Path
from typing import Literal

import click

from coord.cli.options import Noun, Settings
from coord.cli.rpc.endpoints import HERE
from coord.config import load
from coord.errors import ConfigError

folder = click.option(
    "--dir",
    "directory",
    default="certs",
    show_default=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Where the authority's files are.",
)


@click.group(cls=Noun)
def certs() -> None:
    """Certificates for nodes, services and operators: init, issue, renew.

    \b
    For a cluster of three:
      coordctl certs init
      coordctl certs issue n1 --host 10.0.0.1     # and so on for n2, n3
      coordctl certs issue anna --client
    """


@certs.command()
@folder
@click.option("--name", default="coord", show_default=True, help="Stands in the certificate.")
@click.option("--days", default=3650, show_default=True, type=click.IntRange(1), help="Valid for.")
@click.pass_obj
def init(settings: Settings, directory: Path, name: str, days: int) -> None:
    """Make an authority: ca.crt for everybody, ca.key for nobody.

    Whoever has ca.key can make himself a node: keep it off the nodes.

    \b
    Example:
      coordctl certs init --dir certs
    """
    from coord.config.certs import create_authority

    made = create_authority(directory, name=name, days=days)
    if settings.as_json:
        settings.show_json({"ca": str(made)})
        return
    click.echo(f"{made} is the authority. Copy it to every node and client; its key to none.")
    click.echo(f"Next: coordctl certs issue n1 --host ADDRESS{_at(directory)}")


@certs.command()
@click.argument("name")
@folder
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="ADDRESS",
    help="Where the node is reached; may be repeated. Default: as in cluster.toml.",
)
@click.option("--client", is_flag=True, help="For a service or an operator, not a node.")
@click.option("--days", default=825, show_default=True, type=click.IntRange(1), help="Valid for.")
@click.pass_obj
def issue(
    settings: Settings,
    name: str,
    directory: Path,
    hosts: tuple[str, ...],
    client: bool,
    days: int,
) -> None:
    """Make NAME.crt and NAME.key: for the node NAME, or with --client for anybody else.

    \b
    Examples:
      coordctl certs issue n1 --host 10.0.0.1 --host coord-1.example.com
      coordctl certs issue anna --client
    """
    from coord.config.certs import issue as make

    if not client and not hosts:
        hosts = _hosts(settings.config or HERE, name)
    kind: Literal["node", "client"] = "client" if client else "node"
    cert, key = make(directory, name, kind=kind, hosts=hosts, days=days)
    if settings.as_json:
        settings.show_json({"cert": str(cert), "key": str(key), "kind": kind, "hosts": [*hosts]})
        return
    click.echo(f"{cert} and {key} are for the {kind} {name}, for {days} days.")
    if client:
        click.echo(f"Use them: coordctl --ca {directory}/ca.crt --cert {cert} --key {key} status")
    else:
        click.echo(f"Copy both and ca.crt to {name}, and name them under [security] there.")


@certs.command()
@click.argument("name")
@folder
@click.option("--days", default=825, show_default=True, type=click.IntRange(1), help="Valid for.")
@click.pass_obj
def renew(settings: Settings, name: str, directory: Path, days: int) -> None:
    """Replace NAME.crt and NAME.key by new ones that say the same.

    Nodes take up exchanged files within half a minute, without a restart.

    \b
    Example:
      coordctl certs renew n1
    """
    from coord.config.certs import renew as again

    cert, key = again(directory, name, days=days)
    if settings.as_json:
        settings.show_json({"cert": str(cert), "key": str(key)})
        return
    click.echo(f"{cert} and {key} are new, for {days} days. Copy them over the old ones.")


def _hosts(file: Path, name: str) -> tuple[str, ...]:
    """The hosts of a node's addresses, from the configuration."""
    try:
        node = load(file).node(name)
    except ConfigError as error:
        raise click.UsageError(
            f"name the address where {name} is reached: --host ADDRESS ({error.message})"
        ) from None
    addresses = (node.api, node.http, node.peer)
    return tuple(dict.fromkeys(one.rpartition(":")[0].strip("[]") for one in addresses))


def _at(directory: Path) -> str:
    return "" if directory == Path("certs") else f" --dir {directory}"
