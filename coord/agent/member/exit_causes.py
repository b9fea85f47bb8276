"""Looks for the reason why a program has exited soon after its start.

The program's output is not read: it goes straight to the log, and may hold secrets.
"""

import asyncio
import errno
import os
import re
import shutil
import signal
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from coord.agent.config.member import MemberConfig
from coord.agent.databases.base import DatabaseDriver
from coord.agent.process.exit_status import ExitStatus
from coord.agent.settings import About, CheckKind
from coord.agent.supervisor.failures import ExitCause
from coord.net.addresses import join_address
from coord.system.file_calls import in_file_thread
from coord.system.timeouts import scaled

TIMEOUT_S: Final = 0.25
"""A hung file system or resolver must not delay the restart."""
SERVER_TIMEOUT_S: Final = 10.0
NOT_RUN: Final = (126, 127)
FROM_OUTSIDE: Final = (128 + signal.SIGKILL, 128 + signal.SIGTERM, 128 + signal.SIGINT)
SEE_OUTPUT: Final = "see its output in the agent's log"
FOREGROUND: Final = (
    "it must stay in the foreground: turn off its daemon mode, as with nginx -g 'daemon off;', "
    "and do not start it with & in a script"
)
_INPUT_FILE: Final = re.compile(
    r"(?:--?[\w.-]+=)?([\w./][\w./-]*\.(?:py|[cm]?js|jar|sh|rb|pl|php|conf|cfg|ini|toml|ya?ml|pem))"
)
"""An argument that names a file which programs read, and do not create."""


def ended_by_itself(status: ExitStatus) -> bool:
    return status.code is not None and status.code not in FROM_OUTSIDE


async def find_cause(settings: MemberConfig, status: ExitStatus) -> ExitCause:
    """Call it when all of the program's processes have exited."""
    if status.succeeded:
        if status.left_processes:
            return ExitCause(f"it went into the background and was killed; {FOREGROUND}")
        return ExitCause("it must keep running, in the foreground")
    with suppress(OSError):  # Also a timeout.
        async with asyncio.timeout(scaled(TIMEOUT_S)):
            if fault := await in_file_thread(lambda: next(_faults(settings, status), "")):
                return ExitCause(fault, observed=True)
    if status.code in NOT_RUN:
        return ExitCause(f"a command or library is missing or cannot be run; {SEE_OUTPUT}")
    return ExitCause(SEE_OUTPUT)


async def find_server_cause(driver: DatabaseDriver) -> str:
    """The same for a database. It has the server parse its configuration, which takes a while."""

    def find() -> str:
        faults = (one for one in driver.start_faults() if one.fatal or one.summary)
        return next((one.summary or one.message for one in faults), "")

    with suppress(OSError):
        async with asyncio.timeout(scaled(SERVER_TIMEOUT_S)):
            if fault := await in_file_thread(find):
                return fault
    return "see the server's log or the agent's, or run `coord-agent check`"


def _faults(settings: MemberConfig, status: ExitStatus) -> Iterator[str]:
    program, *arguments = settings.program.command
    if status.code in NOT_RUN:
        yield from _program_faults(program)
    else:
        for url in _own_urls(settings):
            with suppress(OSError, ValueError):
                yield from _port_faults(url)
    yield from _file_faults(arguments)


def _program_faults(program: str) -> Iterator[str]:
    if (path := shutil.which(program)) is None:
        yield f"{program!r} was not found or is not executable; install it, or correct the command"
        return
    with open(path, "rb") as file:
        line = os.fsdecode(file.readline(256))
    if not line.startswith("#!"):
        if not line.startswith("\x7fELF"):
            yield f"{path} names no interpreter; begin it with a line such as #!/bin/sh"
    elif line.endswith("\r\n"):
        yield f"{path} has Windows line endings; convert them"
    elif words := line[2:].split():
        needed = words if len(words) == 2 and words[0].endswith("/env") else words[:1]
        for name in needed:
            if shutil.which(name) is None:
                yield f"its interpreter {name!r} was not found; install it, or correct {path}"


def _own_urls(settings: MemberConfig) -> list[str]:
    """Where the program is expected to listen. The member's address may be that of a proxy."""
    addresses = [
        check.target[0]
        for check in settings.checks
        if check.about == About.PROGRAM
        and check.kind in (CheckKind.TCP, CheckKind.HTTP, CheckKind.GRPC)
    ]
    return [one if "://" in one else f"//{one}" for one in addresses or [settings.member.address]]


def _port_faults(url: str) -> Iterator[str]:
    parts = urlsplit(url)
    host, port = parts.hostname, parts.port or {"http": 80, "https": 443}.get(parts.scheme)
    if not (host and port):
        return
    for family, kind, _, _, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
        try:
            with socket.socket(family, kind) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(address)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                yield (
                    f"{join_address(host, port)} is already in use by another process; find that "
                    f"with `ss -tanp` and stop it, or choose another port"
                )
            elif error.errno == errno.EACCES:
                yield f"this user may not listen on port {port}; grant CAP_NET_BIND_SERVICE"


def _file_faults(arguments: Sequence[str]) -> Iterator[str]:
    for match in filter(None, map(_INPUT_FILE.fullmatch, arguments)):
        path = os.path.abspath(match[1])
        if not os.access(path, os.R_OK):
            yield f"its command names {path}, which does not exist or is not readable"
