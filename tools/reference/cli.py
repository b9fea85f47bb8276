"""docs/reference/cli.md: the help of every command."""

import re
from collections.abc import Iterator

import click

from coord.agent.cli import agent
from coord.cli.main import cli
from coord.core.spec import GROUP_SETTINGS
from coord.daemon.main import main as coordd

HELP_WIDTH = 100
REPEATED_OPTIONS = re.compile(r"\n\nGlobal options:(\n  .*)+")
"""Every subcommand of coordctl ends with this section. The page shows only the root's."""
SUBCOMMANDS = re.compile(r"\n\nCommands:(\n  .*)+")
"""This section repeats the first sentence of each subcommand's help. The page has links instead."""
COMMON_HELP = re.compile(
    r" +(Idempotency key: retries with the same ID apply once\.\s+Default:\s+random\."
    r"|Validate the request without applying it\.)$",
    re.MULTILINE,
)
"""That of `--request-id` and `--dry-run`, which the page's opening has."""
SETTING_COMMANDS = ("coordctl group create", "coordctl group set")
SETTING_NAMES = "|".join(setting.name.replace("_", "-") for setting in GROUP_SETTINGS)
SETTING_HELP = re.compile(
    rf"^(  --(?:{SETTING_NAMES})(?: \S+)+)(?:  .*)?(?:\n {{8,}}.*)*", re.MULTILINE
)
"""The option for a group setting, and then its help, which the page on configuration has."""


def render() -> Iterator[str]:
    for name, command in (("coordctl", cli), ("coordd", coordd), ("coord-agent", agent)):
        yield from _render_command(
            click.Context(
                command, info_name=name, terminal_width=HELP_WIDTH, **command.context_settings
            )
        )


def _render_command(context: click.Context) -> Iterator[str]:
    command = context.command
    text = REPEATED_OPTIONS.sub("", click.unstyle(command.get_help(context)))
    text = COMMON_HELP.sub("", text)
    yield f"{'###' if context.parent else '##'} {context.command_path}\n"
    if context.command_path in SETTING_COMMANDS:
        text = SETTING_HELP.sub(r"\1", text)
        yield "[Group settings](configuration.md#group-settings) explains these options.\n"
    text, lists_subcommands = SUBCOMMANDS.subn("", text)
    yield f"```text\n{text}\n```\n"
    if isinstance(command, click.Group):
        children = {name: one for name, one in sorted(command.commands.items()) if not one.hidden}
        if lists_subcommands:
            anchor = context.command_path.replace(" ", "-")
            links = ", ".join(f"[`{name}`](#{anchor}-{name})" for name in children)
            yield f"Subcommands: {links}.\n"
        for name, child in children.items():
            yield from _render_command(click.Context(child, context, info_name=name))
