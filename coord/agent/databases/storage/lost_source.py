"""Ends the connections of a `clone_command` to a member whose host is lost.

Such a program, like pg_basebackup or ssh, would wait for two hours or forever. Its options are the
user's, so the agent turns on TCP's keepalive probes in its sockets. Ending the command itself would
also end one that restores a backup from elsewhere.
"""

import asyncio
import os
import socket
from collections.abc import Iterator, Set
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from coord.system import descriptors

CYCLE_S: Final = 5.0
OPTIONS: Final = {"TCP_KEEPIDLE": 5, "TCP_KEEPINTVL": 1, "TCP_USER_TIMEOUT": 14_000}
"""Data that are sent during those 14 s begin them again, so a connection ends within 30 s."""


async def watch_source(host: str, variable: str) -> NoReturn:
    """`variable`: NAME=VALUE, which only the command's processes have in their environment."""
    while True:
        await asyncio.sleep(CYCLE_S)
        with suppress(OSError):
            found = await asyncio.get_running_loop().getaddrinfo(host, None)
            await asyncio.to_thread(_set_options, {str(one[4][0]) for one in found}, variable)


def _set_options(addresses: Set[str], variable: str) -> None:
    for pid, descriptor in _sockets(os.fsencode(variable)):
        with suppress(OSError), _borrow(pid, descriptor) as connection:
            is_tcp = connection.proto == socket.IPPROTO_TCP
            if is_tcp and connection.getpeername()[0].removeprefix("::ffff:") in addresses:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                for name, value in OPTIONS.items():
                    connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _borrow(pid: int, descriptor: int) -> socket.socket:
    duplicate = descriptors.duplicate(pid, descriptor)
    try:
        return socket.socket(fileno=duplicate)
    except OSError:  # The number belongs to a file by now.
        os.close(duplicate)
        raise


def _sockets(variable: bytes) -> Iterator[tuple[int, int]]:
    """Each process id and descriptor."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if variable in (process / "environ").read_bytes().split(b"\0"):
                for link in (process / "fd").iterdir():
                    with suppress(OSError):
                        if os.readlink(link).startswith("socket:"):
                            yield int(process.name), int(link.name)
