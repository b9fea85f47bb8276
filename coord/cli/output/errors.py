"""What a failure costs the caller: an exit code for scripts, a line and a next command for people.

0  done
1  failed: a node, a file or coord itself is broken
2  wrong usage, or a configuration file with errors
3  rejected: the cluster's state says no; nothing happened
4  unavailable: no node, or no majority; nothing happened
5  outcome unknown: it may have happened; the same command with the same --request-id is safe
"""

import shlex
from collections.abc import Sequence

import click

from coord.cli.output.render import BAD, WARN, paint, printable
from coord.errors import (
    AlreadyExists,
    ConfigError,
    Conflict,
    CoordError,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Rejected,
    Unauthenticated,
    Unavailable,
)

FAILED = 1
WRONG_USAGE = 2
REJECTED = 3
UNAVAILABLE = 4
OUTCOME_UNKNOWN = 5


def exit_code(error: CoordError) -> int:
    match error:
        case Rejected():
            return REJECTED
        case Unavailable():
            return UNAVAILABLE
        case OutcomeUnknown():
            return OUTCOME_UNKNOWN
        case ConfigError():
            return WRONG_USAGE
        case _:
            return FAILED


def tell(error: CoordError, ctx: click.Context) -> None:
    """On stderr: what failed; and what to type next, if anything would help."""
    sentence, following = split(error.message)
    following = following or error.facts.get("next") or next_command(error, ctx)
    click.echo(f"{paint('error:', BAD, bold=True)} {sentence or error.reason}", err=True)
    if following:
        click.echo(f"{paint('next:', WARN, bold=True)}  {following}", err=True)


def split(message: str) -> tuple[str, str]:
    """Nodes often end their sentence with the command that helps ("...; see: coordctl ...")."""
    message = "\n".join(printable(line) for line in message.splitlines())
    sentence, _, advice = message.rpartition("; ")
    if not sentence or "coordctl " not in advice:
        return message, ""
    return sentence, advice.removeprefix("see: ")


def next_command(error: CoordError, ctx: click.Context) -> str:
    group = shlex.quote(str(ctx.params.get("group") or ""))
    member = ctx.params.get("member") or ctx.params.get("to")
    match error:
        case OutcomeUnknown():
            return again(ctx.obj.words, error.facts.get("request_id", ""))
        case Unavailable():
            return "coordctl status"
        case NotFound() if ctx.parent and ctx.parent.info_name == "node":
            return "coordctl node list"
        case NotFound() if member and group != "''":
            return f"coordctl member list {group}"
        case NotFound() if group != "''":
            return "coordctl group list"
        case NotFound():
            return "coordctl member list"
        case AlreadyExists():
            return f"coordctl group show {group}"
        case Conflict() if group != "''":
            return f"coordctl explain {group}"
        case PermissionDenied() | Unauthenticated():
            return "the same with --cert and --key, or --token, of somebody who may"
        case _:
            return ""


def again(words: Sequence[str], request_id: str) -> str:
    """The command that is running, as the same wish: done once, however often it is asked for."""
    named = "--request-id" in words or not request_id
    return shlex.join(["coordctl", *words, *(() if named else ("--request-id", request_id))])
