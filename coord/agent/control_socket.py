"""The agent's unix socket: where processes of this host find their witness, and ask for its state.

One question a connection, a line of JSON each way (see `coord.client.witness`). The kernel says who
asks. Registering can only ever end the asker's own session: the secret stays here, and its digest
counts for nothing until a member names it when it opens a session.
"""

import asyncio
import json
import logging
import os
import socket
import struct
from collections.abc import Callable
from pathlib import Path

from coord.agent.witness.monitor import Witness
from coord.client.witness import ask
from coord.core.ids import NAME
from coord.errors import (
    ConfigError,
    CoordError,
    InvalidArgument,
    PermissionDenied,
    Unavailable,
)

log = logging.getLogger("coord.agent.desk")

QUESTION_MAX = 4096
TIMEOUT_S = 2.0
"""For a question to be complete. Whoever asks has it ready."""
ASKERS_MAX = 256
"""At once. Each takes a millisecond."""

State = Callable[[], dict[str, object]]


class ControlSocket:
    def __init__(
        self, path: Path, witness: Witness, state: State, reload: Callable[[], None]
    ) -> None:
        self._path = path
        self._reload = reload
        self._witness = witness
        self._state = state
        self._server: asyncio.Server | None = None
        self._askers = 0

    async def open(self) -> None:
        """Raises ConfigError if the socket cannot be made, or another agent answers there."""
        try:
            await ask(str(self._path), "status")
        except Unavailable:
            pass  # As it should be; a dead agent's socket is replaced.
        else:
            raise ConfigError(
                f"another agent answers at {self._path}; name another: [witness] socket = ..."
            )
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            self._server = await asyncio.start_unix_server(
                self._serve, self._path, limit=QUESTION_MAX
            )
            # Root's agent may be everybody's witness; another user's is that user's.
            self._path.chmod(0o666 if os.geteuid() == 0 else 0o600)
        except OSError as error:
            raise ConfigError(f"cannot listen on {self._path}: {error.strerror}") from None

    async def close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._path.unlink(missing_ok=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._askers >= ASKERS_MAX:
            writer.close()
            return
        self._askers += 1
        try:
            async with asyncio.timeout(TIMEOUT_S):
                question = json.loads(await reader.readline())
            answer = self._answer(question, *_asker(writer.get_extra_info("socket")))
            if question["ask"] == "entrust":
                await self._witness.saved()
        except CoordError as error:
            answer = {"error": type(error).__name__, "message": error.message}
        except (TimeoutError, ValueError, TypeError, KeyError, AttributeError):
            answer = {"error": "InvalidArgument", "message": "this is no question to an agent"}
        finally:
            self._askers -= 1
        writer.write(json.dumps(answer).encode() + b"\n")
        writer.close()

    def _answer(self, question: dict[str, object], pid: int, user: int) -> dict[str, object]:
        if os.geteuid() != 0 and user not in (0, os.geteuid()):
            raise PermissionDenied(f"this agent serves user {os.geteuid()} only, not {user}")
        if question["ask"] == "status":
            return self._state()
        if question["ask"] == "reload":
            if user not in (0, os.geteuid()):
                raise PermissionDenied("only who may end this agent can have it replaced")
            self._reload()
            return {}
        if pid == 0:
            raise InvalidArgument(
                "the agent cannot see this process: run both in one pid namespace"
            )
        birth = question["birth"]
        if not isinstance(birth, int):
            raise InvalidArgument("'birth' must say when the process began")
        if question["ask"] == "register":
            group, member = str(question["group"]), str(question["member"])
            if not (NAME.fullmatch(group) and NAME.fullmatch(member)):
                raise InvalidArgument("group and member must be names")
            return {"witness": self._witness.register(group, member, {pid: birth})}
        if question["ask"] == "entrust":
            child = question["pid"]
            if not isinstance(child, int):
                raise InvalidArgument("'pid' must be a number")
            self._witness.entrust(str(question["witness"]), pid, child, birth)
            return {}
        raise InvalidArgument("an agent is asked to register, entrust, reload, or for its status")


def _asker(connection: socket.socket) -> tuple[int, int]:
    """Process and user at the other end, as the kernel noted when they connected."""
    size = struct.calcsize("3i")
    said = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size)
    pid, user, _ = struct.unpack("3i", said)
    return pid, user
