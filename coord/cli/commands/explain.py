"""`coordctl explain`: why this primary, and who would be next."""

from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2
from coord.cli.commands.completion import GROUP, MEMBER
from coord.cli.options import Settings, Verb
from coord.cli.output.render import WARN, paint, wrapped
from coord.cli.output.transitions import verdicts
from coord.cli.rpc.endpoints import connect


@click.command(cls=Verb)
@click.argument("group", shell_complete=GROUP)
@click.option(
    "--if",
    "what_if",
    default="",
    metavar="LOSS",
    help='Suppose this: "lose MEMBER", "lose zone Z" or "lose region R".',
)
@click.option(
    "--member",
    default="",
    metavar="MEMBER",
    shell_complete=MEMBER,
    help="Why this one, or why not?",
)
@click.pass_obj
def explain(settings: Settings, group: str, what_if: str, member: str) -> None:
    """Why is this member primary? Who would be next, and how fast?

    Without --if it tells what would happen if the primary crashed now.

    \b
    Examples:
      coordctl explain payments
      coordctl explain payments --if "lose zone b"
      coordctl explain payments --member gateway-3
    """
    if what_if and member:
        raise click.UsageError("Ask one thing at a time: --if or --member.")
    request = admin_pb2.ExplainRequest(group=group, what_if=what_if, member=member)
    settings.show(connect(settings).ask(request, admin_pb2.ExplainResponse), lines)


def lines(told: admin_pb2.ExplainResponse) -> Iterator[str]:
    for sentence in told.summary:
        yield wrapped(sentence, indent="  ")
    if not told.successor:
        yield paint("Nobody would take over by itself.", WARN)
    yield ""
    yield from verdicts(told.verdicts, told.successor)
