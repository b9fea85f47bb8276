"""The agent's Unix socket, for witness registrations, status queries and reloads.

Each connection carries one request and one response, a line of JSON each (see
`coord.client.witness`). SO_PEERCRED identifies the caller. A registration can only end the caller's
own session: the secret stays in the agent, and its digest has no effect until a member names it
when opening a session.

The request "entrust" adds a child process to a registration. "birth" is a process's start time.
"""

import asyncio
import json
import logging
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from coord.agent.witness.monitor import Witness
from coord.client.witness import ask, peer_credentials
from coord.core.ids import NAME
from coord.errors import (
    ConfigError,
    CoordError,
    InvalidArgument,
    PermissionDenied,
    Unavailable,
)

log = logging.getLogger(__name__)

REQUEST_BYTES_MAX = 4096
TIMEOUT_S = 2.0
"""For receiving a request. Clients send it immediately after connecting."""
REQUESTS_MAX = 256
"""Concurrent requests. Each takes about a millisecond."""
RETRY_S = 1.0

GetStatus = Callable[[], dict[str, object]]


class ControlSocket:
    def __init__(
        self, path: Path, witness: Witness, get_status: GetStatus, reload: Callable[[], None]
    ) -> None:
        self._path = path
        self._reload = reload
        self._witness = witness
        self._get_status = get_status
        self._server: asyncio.Server | None = None
        self._retrying: asyncio.Task[None] | None = None
        self._active_requests = 0

    async def open(self, *, required: bool = True) -> None:
        """Raises ConfigError if the path is unsuitable, and Unavailable for a cause that can end,
        such as a full disk. Unless the socket is `required`, it keeps trying in the background
        instead. Another agent that listens on the path is always an error."""
        try:
            await ask(str(self._path), "status")
        except Unavailable:
            pass  # Expected. A dead agent's socket file is replaced.
        else:
            raise Unavailable(
                f"another agent listens on {self._path}; stop it or change [witness] socket"
            )
        try:
            await self._listen()
        except CoordError as error:
            if required:
                raise
            log.error("%s; the programs keep running, and the agent tries again", error.message)
            self._retrying = asyncio.create_task(self._retry())

    async def _retry(self) -> None:
        while self._server is None:
            await asyncio.sleep(RETRY_S)
            with suppress(CoordError):
                await self._listen()
        log.info("listening on %s", self._path)

    async def _listen(self) -> None:
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            self._server = await asyncio.start_unix_server(
                self._serve, self._path, limit=REQUEST_BYTES_MAX
            )
            # An agent that runs as root serves all users; any other serves only its own user.
            self._path.chmod(0o666 if os.geteuid() == 0 else 0o600)
        except OSError as error:
            is_permanent = isinstance(error, PermissionError | NotADirectoryError | FileExistsError)
            kind = ConfigError if is_permanent else Unavailable
            raise kind(f"cannot listen on {self._path}: {error.strerror}") from None

    async def close(self) -> None:
        if self._retrying is not None:
            self._retrying.cancel()
        if self._server is not None:
            self._server.close()
            with suppress(OSError):
                self._path.unlink()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._active_requests >= REQUESTS_MAX:
            writer.close()
            return
        self._active_requests += 1
        try:
            async with asyncio.timeout(TIMEOUT_S):
                request = json.loads(await reader.readline())
            response = self._handle(request, *peer_credentials(writer.get_extra_info("socket")))
            if request["ask"] == "entrust":
                await self._witness.saved()
        except CoordError as error:
            response = {"error": type(error).__name__, "message": error.message}
        except (TimeoutError, ValueError, TypeError, KeyError, AttributeError):
            response = {"error": "InvalidArgument", "message": "malformed request"}
        finally:
            self._active_requests -= 1
        writer.write(json.dumps(response).encode() + b"\n")
        writer.close()

    def _handle(self, request: dict[str, object], pid: int, user: int) -> dict[str, object]:
        if os.geteuid() != 0 and user not in (0, os.geteuid()):
            raise PermissionDenied(f"this agent serves user {os.geteuid()} only, not {user}")
        if request["ask"] == "status":
            return self._get_status()
        if request["ask"] == "reload":
            if user not in (0, os.geteuid()):
                raise PermissionDenied("only root or the agent's user may reload it")
            self._reload()
            return {}
        if pid == 0:
            raise InvalidArgument(
                "the agent cannot see this process: run both in one pid namespace"
            )
        start_time = request["birth"]
        if not isinstance(start_time, int):
            raise InvalidArgument("'birth' must be the process's start time")
        if request["ask"] == "register":
            group, member = str(request["group"]), str(request["member"])
            if not (NAME.fullmatch(group) and NAME.fullmatch(member)):
                raise InvalidArgument("group and member must be valid names")
            return {"witness": self._witness.register(group, member, {pid: start_time})}
        if request["ask"] == "entrust":
            child = request["pid"]
            if not isinstance(child, int):
                raise InvalidArgument("'pid' must be a number")
            self._witness.add_holder(str(request["witness"]), pid, child, start_time)
            return {}
        raise InvalidArgument("unknown request; expected register, entrust, reload or status")
