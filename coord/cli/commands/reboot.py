"""`coordctl reboot`: reboots the hosts of a deployed cluster."""

from contextlib import closing

import click

from coord.cli.commands.deploy import yes_option
from coord.cli.options import CliSettings, Command


@click.command(cls=Command)
@click.argument("names", metavar="[HOST]...", nargs=-1)
@click.option("--dry-run", is_flag=True, help="Check the hosts and show the plan; change nothing.")
@yes_option
def reboot(settings: CliSettings, names: tuple[str, ...], dry_run: bool, yes: bool) -> None:
    """Reboot the named hosts, or all, in turn.

    A boot may take 10 minutes, or --timeout.

    \b
    Example:
      coordctl reboot n2 n3
    """
    from coord.cli.site import open_site
    from coord.deployment.remote.logins import SshLogins
    from coord.deployment.rollout.reboot import Reboot

    site = open_site(settings)
    with site.console.progress_only(), closing(SshLogins(site.console.password_prompt())) as logins:
        result = Reboot(site, logins, names, yes=yes).run(dry_run=dry_run)
    lines = result.pop("lines")
    settings.show_result(result, lines)
