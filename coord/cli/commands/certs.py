"""`coordctl certs`: a minimal certificate authority for getting started."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Literal

import click

from coord.cli.options import DIRECTORY, CliSettings, CommandGroup
from coord.cli.rpc.endpoints import DEFAULT_CONFIG
from coord.config import load
from coord.deployment.layout import DEPLOY_FILE
from coord.errors import ConfigError
from coord.net.addresses import split_address, split_list, validate_address

DAYS_MAX = 1_000_000
"""A certificate cannot state a year after 9999."""

days_option = partial(
    click.option,
    "--days",
    show_default=True,
    type=click.IntRange(1, DAYS_MAX),
    help="Validity in days.",
)
own_days_option = days_option(help="Validity in days. Default: as long as the CA.")
directory_option = click.option(
    "--dir",
    "directory",
    default="certs",
    show_default=True,
    type=DIRECTORY,
    help="Directory of the CA and the certificates it issues.",
)


def _split_hosts(
    ctx: click.Context, param: click.Parameter, values: tuple[str, ...]
) -> tuple[str, ...]:
    """The hosts as a client compares them with a certificate."""
    hosts = split_list(",".join(values))
    for host in hosts:
        try:
            validate_address(f"{host.removeprefix('*.')}:1")
        except ValueError:
            raise click.BadParameter(
                f"{host[:60]!r} is not a host name or an IP address; give it without a port."
            ) from None
    return tuple(host if host.isascii() else host.encode("idna").decode() for host in hosts)


@click.group(cls=CommandGroup)
def certs() -> None:
    """Create a certificate authority, and issue and renew certificates.

    \b
    For a three-node cluster:
      coordctl certs init
      coordctl certs issue n1 --host 10.0.0.1     # and so on for n2, n3
      coordctl certs issue anna --client
    """


@certs.command()
@directory_option
@click.option("--name", default="coord", show_default=True, help="Name of the CA.")
@days_option(default=3650)
def init(settings: CliSettings, directory: Path, name: str, days: int) -> None:
    """Create a certificate authority: ca.crt (public) and ca.key (secret).

    ca.key can issue node certificates, which grant full access: do not store it on the nodes.

    \b
    Example:
      coordctl certs init --dir certs
    """
    from coord.config.certs import create_authority

    ca = create_authority(directory, name=name, days=days)
    done = f"Created the CA {ca}. Copy it, but not its key, to every node and client."
    following = f"Next: coordctl certs issue n1 --host ADDRESS{_directory_flag(directory)}"
    settings.show_result({"ca": str(ca)}, [done, following])


@certs.command()
@click.argument("name")
@directory_option
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="ADDRESS",
    callback=_split_hosts,
    help="Host name or IP address of the node; repeatable. Default: from cluster.toml.",
)
@click.option("--client", is_flag=True, help="Issue a certificate for a service or operator.")
@own_days_option
def issue(
    settings: CliSettings,
    name: str,
    directory: Path,
    hosts: tuple[str, ...],
    client: bool,
    days: int | None,
) -> None:
    """Issue NAME.crt and NAME.key for a node or, with --client, for a client.

    \b
    Examples:
      coordctl certs issue n1 --host 10.0.0.1 --host coord-1.example.com
      coordctl certs issue anna --client
    """
    from coord.config.certs import issue as issue_certificate

    if not client and not hosts:
        hosts = _configured_hosts(settings.config or DEFAULT_CONFIG, name)
    kind: Literal["node", "client"] = "client" if client else "node"
    cert, key = issue_certificate(directory, name, kind=kind, hosts=hosts, days=days)
    done = f"Issued {cert} and {key} for {kind} {name}, valid {_period(days)}."
    following = f"Copy both and ca.crt to {name}, and set their paths under [security]."
    if client:
        following = (
            f"Use them: coordctl --ca {quote(str(directory))}/ca.crt "
            f"--cert {quote(str(cert))} --key {quote(str(key))} status"
        )
    result = {"cert": str(cert), "key": str(key), "kind": kind, "hosts": [*hosts]}
    settings.show_result(result, [done, following])


@certs.command()
@click.argument("name", required=False)
@directory_option
@click.option("--all", "renew_all", is_flag=True, help="Renew every certificate in the directory.")
@own_days_option
def renew(
    settings: CliSettings, name: str | None, directory: Path, renew_all: bool, days: int | None
) -> None:
    """Reissue NAME.crt and NAME.key with the same identity and hosts.

    Nodes load replaced files within 30 seconds, without a restart.

    \b
    Example:
      coordctl certs renew n1
    """
    from coord.config.certs import issued_names
    from coord.config.certs import renew as renew_certificate

    if renew_all == (name is not None):
        raise click.UsageError("specify either the NAME of a certificate or --all")
    names = issued_names(directory) if name is None else [name]
    renewed = [renew_certificate(directory, each, days=days) for each in names]
    files = [{"cert": str(cert), "key": str(key)} for cert, key in renewed]
    lines = [
        f"Renewed {cert} and {key} {_period(days)}. Copy them over the old files."
        for cert, key in renewed
    ]
    lines += _deploy_hint(directory) if renewed else [f"{directory} has no certificates to renew."]
    settings.show_result({"renewed": files} if renew_all else files[0], lines)


@certs.command()
@directory_option
@click.option("--name", default="coord", show_default=True, help="Name of the new CA.")
@days_option(default=3650)
@click.option("--key-lost", is_flag=True, help="Replace a CA whose ca.key is lost.")
def rotate(settings: CliSettings, directory: Path, name: str, days: int, key_lost: bool) -> None:
    """Start replacing the CA: create a new one and add it to ca.crt.

    The new CA signs from now on. The old one stays trusted until `coordctl certs retire`.

    \b
    Example:
      coordctl certs rotate
    """
    from coord.config.certs import rotate_authority

    ca = rotate_authority(directory, name=name, days=days, key_lost=key_lost)
    done = f"{ca} now holds the new and the old CA. Install it on every node and client."
    following = f"Only then: coordctl certs renew --all{_directory_flag(directory)}"
    settings.show_result({"ca": str(ca)}, [done, *_deploy_hint(directory), following])


@certs.command()
@directory_option
def retire(settings: CliSettings, directory: Path) -> None:
    """Finish replacing the CA: remove the old one from ca.crt.

    It refuses while the directory has a certificate of the old CA.

    \b
    Example:
      coordctl certs renew --all
      coordctl certs retire
    """
    from coord.config.certs import AUTHORITY, is_retired, retire_authority

    done = is_retired(directory)
    ca = directory / f"{AUTHORITY}.crt" if done else retire_authority(directory)
    text = f"Nothing to change: {ca} has no old CA." if done else f"Removed the old CA from {ca}."
    following = "Once every node and client has its new certificate, install it on all of them."
    settings.show_result({"ca": str(ca)}, [text, following, *_deploy_hint(directory)])


def _period(days: int | None) -> str:
    return f"for {days} days" if days else "until the CA ends"


def _deploy_hint(directory: Path) -> Iterator[str]:
    if (directory.parent / DEPLOY_FILE).exists():
        yield f"For the hosts in {DEPLOY_FILE}, this does that: coordctl deploy"


def _configured_hosts(file: Path, name: str) -> tuple[str, ...]:
    """Return the hosts of a node's configured addresses."""
    try:
        node = load(file).node(name)
    except ConfigError as error:
        raise click.UsageError(
            f"specify the address of {name}: --host ADDRESS ({error.message})"
        ) from None
    addresses = (node.api, node.http, node.peer)
    return tuple(dict.fromkeys(split_address(address)[0] for address in addresses))


def _directory_flag(directory: Path) -> str:
    return "" if directory == Path("certs") else f" --dir {quote(str(directory))}"
