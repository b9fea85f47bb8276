"""Shell completion of commands, and of group, member and node names from the live cluster."""

from collections.abc import Callable, Iterable
from functools import partial

import click
from click.shell_completion import CompletionItem, get_completion_class

from coord.api.v1 import admin_pb2
from coord.cli.options import CliSettings, Command
from coord.cli.output.pipes import echo_verbatim
from coord.core.lock_names import group_for
from coord.errors import CoordError, InvalidArgument

TIMEOUT_MS = 1_000
"""Completion is interactive: after one second it is better to offer nothing."""

Completer = Callable[[click.Context, click.Parameter, str], list[CompletionItem]]


@click.command(cls=Command)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(_: CliSettings, shell: str) -> None:
    """Print a shell completion script for commands, groups, members and nodes.

    \b
    To install it:
      bash  echo 'eval "$(coordctl completion bash)"' >> ~/.bashrc
      zsh   echo 'eval "$(coordctl completion zsh)"' >> ~/.zshrc
      fish  coordctl completion fish > ~/.config/fish/completions/coordctl.fish
    """
    completion_class = get_completion_class(shell)
    root = click.get_current_context().find_root().command
    if completion_class is not None:
        echo_verbatim(completion_class(root, {}, "coordctl", "_COORDCTL_COMPLETE").source())


def _make_completer(
    select_names: Callable[[admin_pb2.GetStatusResponse, str], Iterable[str]],
) -> Completer:
    def complete(
        ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        from coord.cli.rpc.endpoints import create_client

        try:
            cluster = create_client(ctx.ensure_object(CliSettings), timeout_ms=TIMEOUT_MS)
            try:
                response = cluster.call(admin_pb2.GetStatusRequest(), admin_pb2.GetStatusResponse)
            finally:
                cluster.close()
        except CoordError:
            return []
        # While an option's value is being typed, click has not parsed the arguments yet.
        group = ctx.params.get("group") or (ctx.args[0] if ctx.args else "")
        names = select_names(response, str(group))
        return [CompletionItem(name) for name in names if name.startswith(incomplete)]

    return complete


def _member_names(response: admin_pb2.GetStatusResponse, group: str) -> Iterable[str]:
    return [m.id for g in response.groups if group in ("", g.name) for m in g.members]


def parse_group(text: str) -> str:
    """Accept the name of a group or of a lock, and return that of the group."""
    try:
        return group_for(text)
    except InvalidArgument as error:
        raise click.BadParameter(f"{error}.") from None


GROUP = _make_completer(lambda response, _: [group.name for group in response.groups])
MEMBER = _make_completer(_member_names)
NODE = _make_completer(lambda response, _: [node.name for node in response.nodes])
group_argument = partial(click.argument, "group", type=parse_group, shell_complete=GROUP)
member_option = partial(click.option, metavar="MEMBER", shell_complete=MEMBER)
