"""Map errors to exit codes, and print them with a suggested next command.

0  success
1  failure of a node, a file or coord itself
2  usage error or invalid configuration file
3  rejected because of the cluster's state; nothing changed
4  unavailable: no node or no quorum; nothing changed
5  outcome unknown; repeating the command with the same --request-id is safe
6  `config diff` and `config apply`: the file and the cluster differ
"""

import re
import shlex
from collections.abc import Sequence
from itertools import pairwise

import click

from coord.cli.output.render import BAD, WARN, colorize, printable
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
from coord.system.journal import as_error

FAILED = 1
WRONG_USAGE = 2
REJECTED = 3
UNAVAILABLE = 4
OUTCOME_UNKNOWN = 5
DIFFERS = 6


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


def print_error(error: CoordError, ctx: click.Context) -> None:
    """Print the error to stderr, followed by a suggested next command if there is one."""
    summary, hint = split_hint(error.message)
    hint = hint or error.facts.get("next") or next_command(error, ctx)
    hint = with_connection_options(hint, ctx)
    text = f"{colorize('error:', BAD, bold=True)} {summary or error.reason}"
    click.echo(as_error(text), err=True)
    if hint:
        click.echo(as_error(f"{colorize('next:', WARN, bold=True)}  {hint}"), err=True)


def with_connection_options(hint: str, ctx: click.Context) -> str:
    """Repeat the command line's connection options in a hint, so that it reaches the same cluster.

    A token is not printed.
    """
    settings = ctx.obj
    if settings is None or {"-e", "--endpoints", "--config", "--request-id"} & set(hint.split()):
        return hint
    words = ["coordctl"]
    if "endpoints" in settings.explicit:
        words += ["-e", ",".join(settings.endpoints)]
    for name in ("config", "ca", "cert", "key"):
        if name in settings.explicit:
            words += [f"--{name}", str(getattr(settings, name))]
    if "token" in settings.explicit:
        words += ["--token", "TOKEN"]
    return hint.replace("coordctl ", f"{shlex.join(words)} ", 1)


def split_hint(message: str) -> tuple[str, str]:
    """Split off the hint that nodes often append to a message ("...; see: coordctl ...")."""
    message = "\n".join(printable(line) for line in message.splitlines())
    summary, _, hint = message.rpartition("; ")
    if not summary or "coordctl " not in hint:
        return message, ""
    return summary, hint.removeprefix("see: ")


def next_command(error: CoordError, ctx: click.Context) -> str:
    group = shlex.quote(str(ctx.params.get("group") or ""))
    member = ctx.params.get("member") or ctx.params.get("to")
    match error:
        case OutcomeUnknown():
            return retry_command(ctx.obj.args, error.facts.get("request_id", ""))
        case Unavailable():
            return "coordctl status"
        case NotFound() | AlreadyExists() if ctx.parent and ctx.parent.info_name == "node":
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
            return "retry with authorized credentials: --cert and --key, or --token"
        case _:
            return ""


def retry_command(args: Sequence[str], request_id: str) -> str:
    """Return the current command line with its request ID, so that it can be repeated safely."""
    has_id = "--request-id" in args or not request_id
    words = [
        "TOKEN" if before == "--token" else re.sub("^--token=.*", "--token=TOKEN", word)
        for before, word in pairwise(("", *args))
    ]
    return shlex.join(["coordctl", *words, *(() if has_id else ("--request-id", request_id))])
