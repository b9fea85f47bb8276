"""`coordctl help` and `coordctl version`, which need no cluster."""

import click

from coord.cli.options import CliSettings, Command


@click.command(cls=Command)
@click.argument("names", metavar="[COMMAND]...", nargs=-1)
def help(settings: CliSettings, names: tuple[str, ...]) -> None:
    """Show the help of coordctl, or of one of its commands.

    \b
    Examples:
      coordctl help status
      coordctl help group list
    """
    ctx = click.get_current_context().find_root()
    for name in names:
        parent = ctx.command
        command = parent.get_command(ctx, name) if isinstance(parent, click.Group) else None
        if command is None:
            raise click.UsageError(f"No such command {name!r}.", ctx)
        ctx = click.Context(command, ctx, info_name=name)
    click.echo(ctx.get_help())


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
