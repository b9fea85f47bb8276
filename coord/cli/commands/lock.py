"""`coordctl lock`: run a command once under a group's lease."""

import asyncio
import json
import os
import shlex
import shutil
import signal
import sys
from collections.abc import Sequence
from contextlib import closing
from typing import NoReturn

import click

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.cli import INHERITED_ENVIRONMENT
from coord.cli.commands.completion import group_argument
from coord.cli.options import (
    CliSettings,
    ProgramCommand,
    duration_option,
    no_discover_option,
    parse_timeout,
)
from coord.cli.output.errors import print_error
from coord.cli.rpc.client import DEFAULT_TIMEOUT_MS
from coord.cli.rpc.endpoints import create_client, resolve_for_sdk
from coord.client.locks.holders import enclosing_holders, may_be_ancestor
from coord.client.transport.directory import NodeDirectory
from coord.core.identity import ClusterIdentity
from coord.errors import CoordError, NotFound
from coord.system.fatal_errors import exit_on_fatal_errors

NOT_ACQUIRED, LOST = 75, 76
NOT_EXECUTABLE, NOT_FOUND = 126, 127
"""As in a shell."""
COMMAND_BYTES_MAX = 160 << 10
"""The command must fit into the buffer of the guardian's socket."""


@click.command(cls=ProgramCommand)
@group_argument()
@click.argument("command", nargs=-1, metavar="-- COMMAND...")
@click.option("--no-wait", is_flag=True, help="Exit with 75 if another member holds the lease.")
@click.option(
    "--create", is_flag=True, help="If there is no such group, use a temporary one of that name."
)
@duration_option(
    "--lease",
    type=parse_timeout,
    help="With --create: the lease in a temporary group. A longer one outlasts longer outages, but "
    "blocks the lock for longer after a crash. By default 15s, or lease_default if that is longer.",
)
@duration_option(
    "--min-hold",
    type=parse_timeout,
    help="Nobody else gets the lock until this long after this run did, even if it ends sooner.",
)
@duration_option(
    "--stop-timeout",
    type=parse_timeout,
    default="5s",
    help="Time from SIGTERM to SIGKILL when the lease is lost; less if the lease ends sooner.",
)
@no_discover_option
def lock(
    settings: CliSettings,
    group: str,
    command: tuple[str, ...],
    no_wait: bool,
    create: bool,
    lease: int | None,
    min_hold: int | None,
    stop_timeout: int,
    no_discover: bool,
) -> None:
    """Run a command once while holding a group's lease.

    Waits for the lease (at most --timeout, if given), runs COMMAND, and releases the lease when it
    has ended. Processes that it leaves behind are killed first. In a group with N slots, up to N
    commands run at a time. Linux only.

    With --create, GROUP can be any string of up to 512 bytes. If it may begin with "-", write it
    after "--", directly before COMMAND.

    The command and all its descendants are dead before the lease ends, even if coordctl is killed
    or frozen, or no node is reachable. The command is never restarted. On a host that is short of
    memory, those that have left its process group can be killed late unless coordctl may lock 64
    MiB: see `ulimit -l`.

    It inherits stdin, stdout and stderr, but no controlling terminal. It gets the fencing token in
    COORD_TERM, and the agent's other variables. SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and
    SIGUSR2 are forwarded to it.

    \b
    Exit codes: that of the command, or 128+N if signal N ended it. Otherwise:
      75        not started: the lease was not free (--no-wait, --timeout), or is
                held by an enclosing run of this command
      76        the lease was lost, and the command was stopped
      126, 127  not started: the command is not executable, or was not found
      1 to 4    not started: as for other commands; 3 if there is no such group

    \b
    Examples:
      coordctl lock migrations -- ./migrate --all
      coordctl lock reports --no-wait -- ./send-report    # in each host's crontab
      coordctl lock invoice-1234 --create --min-hold 30s -- ./send-report
    """
    if sys.platform != "linux":
        raise click.UsageError("coordctl lock needs Linux to stop the command in time.")
    from coord.agent.lock import CommandRequest, Exited, LockedCommand, Lost, NotAcquired, Outcome
    from coord.client.member.options import Connector
    from coord.core.locks import MIN_HOLD_MAX_MS
    from coord.core.spec import LEASE_MIN_MS

    if min_hold and min_hold > MIN_HOLD_MAX_MS:
        raise click.BadParameter("it must be at most 7 days.", param_hint="--min-hold")
    if lease is not None and not create:
        raise click.UsageError("--lease needs --create. A permanent group has its own lease.")
    if lease is not None and lease < LEASE_MIN_MS:
        raise click.BadParameter(f"it must be at least {LEASE_MIN_MS}ms.", param_hint="--lease")
    check_command(command, settings.args)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    cluster, slots, holders = read_group(settings, group, create)
    if len(holders) >= slots:
        check_nesting(group, holders, no_wait)
        if no_wait:
            exit_not_acquired(group, holders)
        if sys.stderr and sys.stderr.isatty():
            click.echo(f"Waiting for '{group}', which is held by {holders[0]}.", err=True)
    endpoints, tls, token = resolve_for_sdk(settings)
    nodes = NodeDirectory.of(endpoints, not no_discover, str(cluster))
    timeout_ms = settings.timeout or DEFAULT_TIMEOUT_MS
    request = CommandRequest(
        group=group,
        slots=slots,
        command=command,
        environment=INHERITED_ENVIRONMENT,
        wait=not no_wait,
        create=create,
        lease_ms=lease or 0,
        min_hold_ms=min_hold or 0,
        wait_timeout_ms=timeout_ms if no_wait or "timeout" in settings.explicit else None,
        join_timeout_ms=timeout_ms,
        stop_timeout_ms=stop_timeout,
        endpoints=endpoints,
        connector=Connector(endpoints, tls, token, nodes),
    )

    async def run() -> Outcome:
        # The guardian stops the command when this process is gone.
        exit_on_fatal_errors(lambda error: click.echo(f"coordctl: {error!r}", err=True), LOST)
        return await LockedCommand(request).run()

    match asyncio.run(run()):
        case Exited(code):
            click.get_current_context().exit(code)
        case NotAcquired([], refusal) if refusal:
            exit_with(NOT_ACQUIRED, f"{refusal}; the command was not started")
        case NotAcquired(others):
            exit_not_acquired(group, others)
        case Lost(reason):
            message = f"lost the lease of '{group}', and the command was stopped: {reason}"
            exit_with(LOST, message, f"coordctl history {shlex.quote(group)}")


def check_command(command: tuple[str, ...], args: tuple[str, ...]) -> None:
    """Exit unless the command can be run as it was typed."""
    # Without "--", an option of the command may have been taken for one of coordctl.
    if not command or args[-len(command) :] != command:
        raise click.UsageError("put the command last, after '--': coordctl lock GROUP -- COMMAND")
    if len(json.dumps(command)) > COMMAND_BYTES_MAX:
        raise click.UsageError(
            f"the command is longer than {COMMAND_BYTES_MAX >> 10} KiB: put it into a script."
        )
    program = command[0]
    if shutil.which(program):
        return
    if os.sep in program and os.path.exists(program):
        exit_with(NOT_EXECUTABLE, f"{program} is not an executable file: check its permissions")
    exit_with(NOT_FOUND, f"command not found: {program!r}; check its path, and PATH")


def check_nesting(group: str, holders: list[str], no_wait: bool) -> None:
    """Exit if the wait for these holders would never end, and warn if it might not."""
    enclosing = enclosing_holders()
    if set(holders) <= set(enclosing):
        exit_with(
            NOT_ACQUIRED,
            f"'{group}' is held by {holders[0]}, the coordctl lock that runs this one; a lock "
            f"cannot be nested, so remove one of the two. The command was not started",
        )
    if not no_wait and any(one in enclosing or may_be_ancestor(one) for one in holders):
        click.echo(
            f"coordctl: '{group}' is held by a process that has started this one; if that waits "
            f"for this nested lock, it is a deadlock",
            err=True,
        )


def read_group(
    settings: CliSettings, group: str, create: bool
) -> tuple[ClusterIdentity, int, list[str]]:
    """Return the cluster, the number of slots, and the owner of each held slot as confirmed by a
    quorum."""
    request = discovery_pb2.ListMembersRequest(group=group)
    with closing(create_client(settings)) as cluster:
        try:
            members = cluster.call(request, discovery_pb2.ListMembersResponse).members
            found = cluster.call(admin_pb2.GetGroupRequest(name=group), admin_pb2.GetGroupResponse)
        except NotFound:
            if create:
                return cluster.guard.identity, 1, []
            message = f"there is no group '{group}'; pass --create, or create it once"
            raise NotFound(message, next=f"coordctl group create {shlex.quote(group)}") from None
    holders = [member.id for member in members for _ in member.slots]
    return cluster.guard.identity, len(found.group.slots), holders


def exit_not_acquired(group: str, holders: Sequence[str]) -> NoReturn:
    if holders:
        exit_with(NOT_ACQUIRED, f"'{group}' is held by {holders[0]}; the command was not started")
    message = f"the lease of '{group}' was not granted in time; the command was not started"
    exit_with(NOT_ACQUIRED, message, f"coordctl explain {shlex.quote(group)}")


def exit_with(code: int, message: str, hint: str = "") -> NoReturn:
    context = click.get_current_context()
    print_error(CoordError(message, next=hint), context)
    context.exit(code)
