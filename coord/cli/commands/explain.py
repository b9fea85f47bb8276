"""`coordctl explain`: explain the choice of primary and predict the next failover."""

from collections.abc import Iterator
from functools import partial

import click

from coord.api.v1 import admin_pb2
from coord.cli.commands.completion import group_argument, member_option
from coord.cli.options import CliSettings, Command
from coord.cli.output.render import WARN, colorize, wrap
from coord.cli.output.transitions import format_candidates
from coord.cli.rpc.endpoints import connect


@click.command(cls=Command)
@group_argument()
@click.option(
    "--if",
    "what_if",
    default="",
    metavar="LOSS",
    help='Failure to simulate: "lose MEMBER", "lose zone Z" or "lose region R".',
)
@member_option("--member", default="", help="Explain why this member is or is not primary.")
def explain(settings: CliSettings, group: str, what_if: str, member: str) -> None:
    """Explain the choice of primary, and predict its successor and the failover time.

    Without --if, predicts what would happen if the primary crashed now.

    \b
    Examples:
      coordctl explain payments
      coordctl explain payments --if "lose zone b"
      coordctl explain payments --member gateway-3
    """
    if what_if and member:
        raise click.UsageError("Specify either --if or --member, not both.")
    request = admin_pb2.ExplainRequest(group=group, what_if=what_if, member=member)
    response = connect(settings).call(request, admin_pb2.ExplainResponse)
    settings.show(response, partial(format_explanation, of_member=bool(member)))


def format_explanation(response: admin_pb2.ExplainResponse, *, of_member: bool) -> Iterator[str]:
    for line in response.summary:
        yield wrap(line, indent="  ")
    if not response.verdicts:
        return
    if of_member and not response.successor:  # A group's summary has said so already.
        yield colorize("No member would take over automatically at present.", WARN)
    yield ""
    yield from format_candidates(response.verdicts, response.successor)
