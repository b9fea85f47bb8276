"""`coordctl add-host`, `replace-host`, `remove-host`, `recover` and `uninstall`."""

import shlex
from pathlib import Path
from typing import Any

import click

from coord.cli.commands.deploy import delete_data_option, hosts_option, wheels_option, yes_option
from coord.cli.options import DIRECTORY, CliSettings, Command
from coord.errors import ConfigError


def _command_line(*words: str, wheels: Path | None) -> str:
    """For the operator to repeat. It leaves out empty words."""
    options = ("--wheels", str(wheels)) if wheels else ()
    return shlex.join(["coordctl", *filter(None, words), *options])


@click.command("add-host", cls=Command)
@click.argument("name")
@click.argument("address", metavar="[USER@]ADDRESS")
@click.option("--like", default="", metavar="HOST", help="Take the services of this host.")
@click.option(
    "--service",
    "services",
    multiple=True,
    metavar="NAME",
    help="Only this service. Repeat it for several.",
)
@click.option("--no-services", is_flag=True, help="Only a node.")
@click.option("--node/--no-node", default=None, help="Whether it gets a node.")
@click.option("--observer", is_flag=True, help="Its node never votes.")
@click.option("--zone", default="", type=str.strip, metavar="TEXT", help="Its zone.")
@click.option("--region", default="", type=str.strip, metavar="TEXT", help="Its region.")
@click.option("--ssh", default="", metavar="DESTINATION", help="An alias, or ssh://USER@HOST:PORT.")
@click.option("--dry-run", is_flag=True, help="Check the hosts and show the plan; change nothing.")
@wheels_option
@click.option("--yes", is_flag=True, help="Accept downtime without a confirmation prompt.")
def add_host(
    settings: CliSettings,
    /,
    name: str,
    address: str,
    services: tuple[str, ...],
    no_services: bool,
    dry_run: bool,
    wheels: Path | None,
    yes: bool,
    **chosen: Any,
) -> None:
    """Add a machine to the cluster, with a node and services.

    After a failure, run it again to continue.

    \b
    Example:
      coordctl add-host w1 10.0.0.9 --no-node --service web
    """
    from coord.cli.site import open_site, read_wheels
    from coord.deployment.editing.host_addition import Choices
    from coord.deployment.editing.new_host import parse_host
    from coord.deployment.rollout import host_addition

    if services and no_services:
        raise click.UsageError("--service and --no-services exclude each other.")
    if chosen["observer"] and chosen["node"] is False:
        raise click.UsageError("--observer and --no-node exclude each other.")
    host = parse_host(f"{name}={address}", name)
    choices = Choices(services=services if services or no_services else None, **chosen)
    options = [word for one in services for word in ("--service", one)]
    for key, value in chosen.items():
        if value:
            options += [f"--{key}", "" if value is True else value]
    options += ["--no-services" * no_services, "--no-node" * (choices.node is False)]
    options += ["--dry-run" * dry_run, "--yes" * yes]
    command = _command_line("add-host", name, address, *options, wheels=wheels)
    site, dependencies = open_site(settings), read_wheels(wheels)
    with site.console.progress_only():
        result = host_addition.add_host(
            site, host, choices, dependencies, command, dry_run=dry_run, yes=yes
        )
    done = f"Added {name}." if result["changed"] else f"{name} is already in the cluster."
    lines = [f"warning: {one}" for one in result["warnings"]]
    settings.show_result(result, [*lines, "Dry run, nothing changed." if dry_run else done])


@click.command("replace-host", cls=Command)
@click.argument("name")
@click.argument("address", metavar="[[USER@]ADDRESS]", default="")
@wheels_option
def replace_host(settings: CliSettings, name: str, address: str, wheels: Path | None) -> None:
    """Install a new machine in place of a lost host.

    Give ADDRESS if the new machine has another one. The command refuses while the old host's node
    or members still run, and if the new machine already has the node's files. The new machine's
    services get new certificates and access rules, and its databases a new password for their
    agents, so the old machine can neither join nor replicate. Other lost hosts are left out, so
    replace one after another. After a failure, run it again to continue.

    \b
    Examples:
      coordctl replace-host n3
      coordctl replace-host n3 anna@10.0.0.4
    """
    from coord.cli.site import open_site, read_wheels
    from coord.deployment.rollout import host_replacement

    site, dependencies = open_site(settings), read_wheels(wheels)
    command = _command_line("replace-host", name, address, wheels=wheels)
    with site.console.progress_only():
        notes = host_replacement.replace_host(site, name, address, dependencies, command)
    lines = [
        *(f"warning: {one}" for one in notes),
        f"Replaced {name}. Do not start the old machine again.",
    ]
    settings.show_result({"host": name, "warnings": notes}, lines)


@click.command("remove-host", cls=Command)
@click.argument("name")
@click.option("--dry-run", is_flag=True, help="Check the hosts and show the plan; change nothing.")
@delete_data_option
@wheels_option
@yes_option
def remove_host(
    settings: CliSettings,
    name: str,
    dry_run: bool,
    delete_data: bool,
    wheels: Path | None,
    yes: bool,
) -> None:
    """Take a running or lost host out of the cluster.

    Switches its primaries over, stops its services, removes its members and its node, revokes its
    access rules, and deploys the directory without it. A lost host's databases get a new password
    for their agents. It refuses if the other nodes would have no majority, or if the host may have
    commits that no other has. After a failure, run it again to continue.

    \b
    Examples:
      coordctl remove-host n3 --dry-run
      coordctl remove-host n3
    """
    from coord.cli.site import open_site, read_wheels
    from coord.deployment.rollout.host_removal import HostRemoval
    from coord.deployment.rollout.site import continued_by

    site, dependencies = open_site(settings), read_wheels(wheels)
    options = ("--dry-run" * dry_run, "--delete-data" * delete_data, "--yes" * yes)
    command = _command_line("remove-host", name, *options, wheels=wheels)
    with site.console.progress_only(), continued_by(site, command):
        removal = HostRemoval(site, name, dependencies)
        result = removal.run(command, dry_run=dry_run, delete_data=delete_data, yes=yes)
    lines = result.pop("lines")
    settings.show_result(result, lines)


@click.command(cls=Command)
@click.argument("directory", type=DIRECTORY)
@click.argument("host", metavar="[USER@]HOST")
def recover(settings: CliSettings, directory: Path, host: str) -> None:
    """Rebuild a cluster's lost directory from its hosts.

    HOST is any host with a node, and names the others. No host has the CA's key, so the directory
    gets a new CA and new certificates, which `coordctl deploy` then installs. The command changes
    no host.

    \b
    Example:
      coordctl recover shop anna@10.0.0.1
    """
    from coord.cli.site import open_site
    from coord.deployment.directory.inventory import destination_host
    from coord.deployment.editing.recovery import recover_directory
    from coord.deployment.model import Host

    if not (address := destination_host(host)):
        raise ConfigError(f"{host!r} is not a destination for ssh, such as anna@10.0.0.1")
    warnings = recover_directory(directory, Host(address, host, ()), open_site(settings).connect)
    lines = [
        *(f"warning: {warning}" for warning in warnings),
        f"Wrote {directory}, with a new CA. Give certs/ca.crt to your clients. Next:",
        f"  cd {shlex.quote(str(directory))}",
        "  coordctl deploy",
    ]
    settings.show_result({"directory": str(directory), "warnings": warnings}, lines)


@click.command(cls=Command)
@hosts_option
@delete_data_option
@yes_option
def uninstall(settings: CliSettings, names: tuple[str, ...], delete_data: bool, yes: bool) -> None:
    """Stop all services and nodes, and remove coord from the hosts.

    The data, the users and Debian's packages stay, so `coordctl deploy` brings the cluster back.

    \b
    Example:
      coordctl uninstall
    """
    from coord.cli.site import open_site
    from coord.deployment.rollout.removal import uninstall_hosts
    from coord.deployment.rollout.site import select_hosts

    hosts = select_hosts((site := open_site(settings)).load(), names)
    lines = uninstall_hosts(site, hosts, delete_data=delete_data, yes=yes)
    settings.show_result({"hosts": [host.name for host in hosts]}, lines)
