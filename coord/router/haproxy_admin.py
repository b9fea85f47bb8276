"""HAProxy's admin socket: its commands, and what their answers say."""

import asyncio
import csv
import re
from collections.abc import Collection, Mapping
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from coord.errors import CoordError
from coord.router.haproxy_config import BACKEND, STREAM_NICE
from coord.system.timeouts import scaled

TIMEOUT_S: Final = 5.0
HAS_CONTENT_LENGTH: Final = 1
"""A flag of a message in `show sess all`."""

_REQUEST: Final = re.compile(
    r"(?P<pointer>\w+): .*? id=(?P<id>\d+) .*? server=(?P<server>\S+) .*? nice=(?P<nice>-?\d+) "
    r"[^\n]*\n(?: +txn=.*? status=(?P<status>-?\d+) .*? rsp\.f=(?P<flags>\w+))?"
    r".*? scb=.*? state=(?P<state>\w+)",
    re.DOTALL,
)

Statistics = dict[str, dict[str, str]]
"""The rows of the backend and its servers, by name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A request that a server has, or a whole connection if the protocol is unknown."""

    id: int
    pointer: str
    """Names it in a command. Unlike the ID, it is soon used again."""
    stream: bool
    """Its response says that it has no end."""
    open_ended: bool
    """Its response has begun, and does not state its length."""


class Admin:
    """Methods raise OSError or CoordError."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._lock = asyncio.Lock()
        self.starting = False
        """The longer timeout of the start applies, because another start would be no faster."""

    async def ask(self, command: str) -> str:
        async with self._lock, asyncio.timeout(None if self.starting else scaled(TIMEOUT_S)):
            reader, writer = await asyncio.open_unix_connection(self._path)
            with closing(writer):
                writer.write(f"{command}\n".encode())
                return (await reader.read()).decode(errors="replace").strip()

    async def order(self, *commands: str) -> None:
        """For commands that answer only if they fail."""
        if commands and (answer := await self.ask("; ".join(commands))):
            raise CoordError(f"HAProxy refused '{'; '.join(commands)}': {answer}")

    async def replace_map(self, file: str, entries: Mapping[int, str]) -> None:
        """Takes effect in one step."""
        version = (await self.ask(f"prepare map {file}")).rpartition(" ")[2]
        await self.order(
            *(f"add map @{version} {file} {key} {value}" for key, value in entries.items()),
            f"commit map @{version} {file}",
        )

    async def major_version(self) -> int:
        found = re.search(r"^Version: (\d+)", await self.ask("show info"), re.MULTILINE)
        return int(found[1]) if found else 0

    async def statistics(self) -> Statistics:
        answer = await self.ask(f"show stat {BACKEND} 6 -1")
        rows = {row.get("svname", ""): row for row in csv.DictReader(answer.splitlines())}
        if "BACKEND" not in rows:
            raise ConnectionError(f"HAProxy sent no statistics: {answer[:200]!r}")
        return rows

    async def requests(self, servers: Collection[str]) -> list[Request]:
        """Those that are connected to one of the servers. HAProxy does not document this listing,
        so only the statistics can prove that a server has no others."""
        entries = f"\n{await self.ask('show sess all')}".split("\n0x")
        return [
            Request(
                id=int(found["id"]),
                pointer=f"0x{found['pointer']}",
                stream=int(found["nice"]) == STREAM_NICE,
                open_ended=int(found["status"] or 0) >= 200
                and not int(found["flags"], 16) & HAS_CONTENT_LENGTH,
            )
            for found in map(_REQUEST.match, entries)
            if found and found["server"] in servers and found["state"] == "EST"
        ]
