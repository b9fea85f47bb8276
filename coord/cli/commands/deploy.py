"""`coordctl deploy`: makes the hosts match a cluster's directory."""

import sys
from pathlib import Path

import click

from coord.cli.commands.connection import show_drivers
from coord.cli.options import DIRECTORY, CliSettings, Command
from coord.cli.output.pipes import echo_verbatim
from coord.cli.output.render import GOOD, colorize, pluralize
from coord.errors import ConfigError

hosts_option = click.option(
    "--host",
    "names",
    multiple=True,
    metavar="NAME",
    help="Only this host of deploy.toml. Repeat it for several.",
)
wheels_option = click.option(
    "--wheels",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="FOLDER",
    help="Install coord's dependencies and the services' requirements from these wheels, for hosts"
    " without internet access.",
)
delete_data_option = click.option(
    "--delete-data", is_flag=True, help="Also delete the data on the hosts. This cannot be undone."
)
yes_option = click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")


@click.command(cls=Command)
@click.option("--dry-run", is_flag=True, help="Check the hosts and show the plan; change nothing.")
@hosts_option
@wheels_option
@click.option(
    "--export",
    "folder",
    type=DIRECTORY,
    metavar="FOLDER",
    help="Write each host's files to this new folder, and connect to no host.",
)
@click.option("--yes", is_flag=True, help="Accept downtime without a confirmation prompt.")
@click.option(
    "--force",
    is_flag=True,
    help="Undo a deployment that this copy of the directory does not know, or take the access"
    " rules from a service that still runs.",
)
def deploy(
    settings: CliSettings,
    dry_run: bool,
    names: tuple[str, ...],
    wheels: Path | None,
    folder: Path | None,
    yes: bool,
    force: bool,
) -> None:
    """Install, change or upgrade the hosts of a cluster's directory, through ssh.

    Checks every host, shows the plan, and then changes one host at a time. It goes on only while
    everything that worked before still works, and waits 5 minutes for that, or as long as --timeout
    says. After a failure, run it again to continue. The hosts get the version of this coordctl.

    \b
    Examples:
      coordctl deploy --dry-run
      coordctl deploy --export ../files
    """
    # Imported here, because other commands should not wait for these modules.
    from coord.cli.site import open_site, read_wheels
    from coord.deployment.databases.connection_strings import (
        connection_settings,
        connection_strings,
    )
    from coord.deployment.databases.tls import outdated_certificates
    from coord.deployment.directory import identities
    from coord.deployment.directory.dashboard import describe_access
    from coord.deployment.directory.edits import all_or_nothing
    from coord.deployment.editing.certificate_extension import extend_certificates
    from coord.deployment.model import unit_notes
    from coord.deployment.package import build_package
    from coord.deployment.planning.export import export
    from coord.deployment.planning.refusals import refuse_ambiguities
    from coord.deployment.rollout.session import deploy_hosts
    from coord.deployment.rollout.site import select_hosts

    if folder and dry_run:
        raise click.UsageError("--export changes no host, so it has no --dry-run.")
    site, dependencies = open_site(settings), read_wheels(wheels)
    with all_or_nothing() as edits:
        extended = extend_certificates(edits, site.directory)  # Expired ones would be refused.
        hosts = select_hosts(deployment := site.load(), names)
        refuse_ambiguities(deployment)
        if not folder:
            edits.undo()  # The deployment repeats it, so that its refusal changes nothing.
    if folder:
        if reused := identities.reused(site.directory):
            raise ConfigError(
                f"{reused[0]} is in {identities.REVOKED_FILE}, so an earlier machine has its "
                f"certificate: add a higher @NUMBER to the name of its access rule, and issue a "
                f"certificate with that name"
            )
        export(hosts, build_package(), dependencies, folder)
        for note in (*extended, *unit_notes(hosts)):
            click.echo(f"warning: {note}", err=True)
        exported = {"folder": str(folder), "hosts": [host.name for host in hosts]}
        done = f"Wrote the files of {pluralize(len(hosts), 'host')} to {folder}."
        settings.show_result(exported, [colorize(f"{done} They include private keys.", GOOD)])
        return
    result = deploy_hosts(site, names, dependencies, dry_run=dry_run, yes=yes, force=force)
    deployment = deployment if dry_run else site.load()
    for warning in outdated_certificates(unit for host in hosts for unit in host.units):
        click.echo(f"warning: {warning}", err=True)
    strings = {} if dry_run else connection_strings(deployment)
    if settings.as_json:
        settings.show_json(result | {"connection_strings": strings})
        return
    changes = {change for host in result["hosts"] for change in host["changes"]}
    started = {
        unit.group for host in hosts for unit in host.units if f"start {unit.name}" in changes
    }
    for name in filter(started.__contains__, strings):
        click.echo(f"Connect to {name}, with the password in services/{name}/app-password:")
        show_drivers(connection_settings(deployment, name))
        click.echo(f"  `coordctl service connection {name}` prints this again, with any read port.")
    if not dry_run:
        # Other output may end up in a log.
        link, *notes = describe_access(site.directory, show_token=sys.stdout.isatty())
        echo_verbatim(link)
        for line in notes:
            click.echo(line)
