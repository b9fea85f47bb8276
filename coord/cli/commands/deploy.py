"""`coordctl deploy`: makes the hosts match a cluster's directory."""

import sys
from pathlib import Path

import click

from coord.cli.options import DIRECTORY, CliSettings, Command
from coord.cli.output.render import GOOD, colorize, pluralize
from coord.cli.rpc.endpoints import DEFAULT_CONFIG
from coord.errors import ConfigError


@click.command(cls=Command)
@click.option("--dry-run", is_flag=True, help="Check the hosts and show the plan; change nothing.")
@click.option(
    "--host",
    "names",
    multiple=True,
    metavar="NAME",
    help="Deploy only this host of deploy.toml. Repeat it for several.",
)
@click.option(
    "--wheels",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="FOLDER",
    help="Install coord's dependencies from these wheels, for hosts without internet access.",
)
@click.option(
    "--export",
    "folder",
    type=DIRECTORY,
    metavar="FOLDER",
    help="Write each host's files to this new folder, and connect to no host.",
)
@click.option("--yes", is_flag=True, help="Accept downtime without a confirmation prompt.")
def deploy(
    settings: CliSettings,
    dry_run: bool,
    names: tuple[str, ...],
    wheels: Path | None,
    folder: Path | None,
    yes: bool,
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
    from coord.cli.rollout.session import deploy_hosts
    from coord.deployment.changes import read_wheels
    from coord.deployment.directory import load
    from coord.deployment.export import export
    from coord.deployment.package import build_package

    if folder and dry_run:
        raise click.UsageError("--export changes no host, so it has no --dry-run.")
    deployment = load((settings.config or DEFAULT_CONFIG).parent)
    known = [host.name for host in deployment.hosts]
    if unknown := [name for name in names if name not in known]:
        raise ConfigError(f"deploy.toml has no host '{unknown[0]}'; it has: {', '.join(known)}")
    hosts = [host for host in deployment.hosts if not names or host.name in names]
    package, dependencies = build_package(), read_wheels(wheels) if wheels else {}
    if folder:
        export(hosts, package, dependencies, folder)
        result = {"folder": str(folder), "hosts": [host.name for host in hosts]}
        done = f"Wrote the files of {pluralize(len(hosts), 'host')} to {folder}."
        settings.show_result(result, [colorize(f"{done} They include private keys.", GOOD)])
        return
    # $COORD_ENDPOINTS may be another cluster's.
    settings.config = deployment.config_path
    if "endpoints" not in settings.explicit:
        settings.endpoints = ()
    deploy_hosts(
        settings, hosts, package, dependencies, dry_run=dry_run, yes=yes, ask=sys.stdin.isatty()
    )
