"""`coordctl help` and `coordctl version`, which need no cluster."""

import click

from coord.cli.options import CliSettings, Command
from coord.cli.output.remedies import format_remedy
from coord.manual.remedies import read_remedies


@click.command(cls=Command)
@click.argument("names", metavar="[COMMAND|WARNING|ALERT]...", nargs=-1)
def help(settings: CliSettings, names: tuple[str, ...]) -> None:
    """Show the help of coordctl or a command, or the remedy for a warning or an alert.

    A warning is named by its code, which `coordctl status` prints below the warnings.

    \b
    Examples:
      coordctl help status
      coordctl help group list
      coordctl help no_standby member_lost
      coordctl help CoordNoMajority
    """
    ctx = click.get_current_context().find_root()
    assert isinstance(ctx.command, click.Group)
    if names and ctx.command.get_command(ctx, names[0]) is None:
        _show_remedies(names, ctx)
        return
    for name in names:
        parent = ctx.command
        command = parent.get_command(ctx, name) if isinstance(parent, click.Group) else None
        if command is None:
            raise click.UsageError(f"No such command {name!r}.", ctx)
        ctx = click.Context(command, ctx, info_name=name)
    click.echo(ctx.get_help())


def _show_remedies(names: tuple[str, ...], ctx: click.Context) -> None:
    remedies = read_remedies()
    for name in names:
        if name not in remedies:
            raise click.UsageError(f"No such command {name!r}, and no such warning or alert.", ctx)
    sections = dict.fromkeys(remedies[name] for name in names)
    click.echo("\n\n\n".join("\n".join(format_remedy(section)) for section in sections))


@click.command(cls=Command)
def version(settings: CliSettings) -> None:
    """Show the version of coordctl.

    `coordctl node list` shows the versions of the nodes.

    \b
    Examples:
      coordctl version
    """
    from importlib import metadata

    number = metadata.version("coord")
    settings.show_result({"version": number}, [f"coordctl, version {number}"])
