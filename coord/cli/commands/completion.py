"""Shell completion: the commands, and the names that the cluster knows at this moment."""

from collections.abc import Callable, Iterable

import click
from click.shell_completion import CompletionItem, get_completion_class

from coord.api.v1 import admin_pb2
from coord.cli.options import Settings, Verb
from coord.errors import CoordError

TIMEOUT_MS = 1_000
"""Somebody holds the Tab key: after a second it is better to offer nothing."""

Names = Callable[[click.Context, click.Parameter, str], list[CompletionItem]]


@click.command(cls=Verb)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a script that completes commands, groups, members and nodes.

    \b
    Once, for good:
      bash  echo 'eval "$(coordctl completion bash)"' >> ~/.bashrc
      zsh   echo 'eval "$(coordctl completion zsh)"' >> ~/.zshrc
      fish  coordctl completion fish > ~/.config/fish/completions/coordctl.fish
    """
    made = get_completion_class(shell)
    root = click.get_current_context().find_root().command
    if made is not None:
        click.echo(made(root, {}, "coordctl", "_COORDCTL_COMPLETE").source())


def _names(pick: Callable[[admin_pb2.GetStatusResponse, str], Iterable[str]]) -> Names:
    def complete(
        ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        from coord.cli.rpc.endpoints import cluster_of

        try:
            cluster = cluster_of(ctx.ensure_object(Settings), timeout_ms=TIMEOUT_MS)
            try:
                told = cluster.ask(admin_pb2.GetStatusRequest(), admin_pb2.GetStatusResponse)
            finally:
                cluster.close()
        except CoordError:
            return []
        # While an option's value is being typed, click has not sorted the arguments yet.
        group = ctx.params.get("group") or (ctx.args[0] if ctx.args else "")
        names = pick(told, str(group))
        return [CompletionItem(name) for name in names if name.startswith(incomplete)]

    return complete


def _members(told: admin_pb2.GetStatusResponse, group: str) -> Iterable[str]:
    return [m.id for g in told.groups if group in ("", g.name) for m in g.members]


GROUP = _names(lambda told, _: [group.name for group in told.groups])
MEMBER = _names(_members)
NODE = _names(lambda told, _: [node.name for node in told.nodes])
