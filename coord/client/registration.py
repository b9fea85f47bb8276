"""A member's request to open a session, and the resume token that identifies it after a restart."""

import asyncio
import json
import os
from pathlib import Path

from coord.api.v1 import member_pb2
from coord.logqueue import sdk_logger
from coord.ports import RandomSource

log = sdk_logger("coord.client.joining")  # Logger names are public and do not follow file names.

SAVE_TIMEOUT_S = 0.5
"""How long joining and leaving wait for the state file."""


class Registration:
    """The Open request. It is resent with the same request id until it is answered."""

    def __init__(
        self, open_request: member_pb2.Open, rng: RandomSource, state_file: str | Path | None = None
    ) -> None:
        """`state_file` keeps the resume token across restarts. The token allows acting as the
        member, so only the file's owner can read it."""
        self._open_request = open_request
        self._rng = rng
        self._file = None if state_file is None else Path(state_file)
        self._saving: asyncio.Task[None] | None = None
        self.pending = False
        """Whether a request is waiting for its reply."""
        open_request.resume_token = b""

    async def load(self) -> None:
        """Reads the state file in a thread: other members may share this event loop."""
        if self._file is not None:
            try:
                self._open_request.resume_token = await asyncio.to_thread(self._read_token)
            except RuntimeError as error:  # No thread could be started.
                log.warning("the member's state file is ignored: %s: %s", self._file, error)

    def begin(self) -> None:
        """Starts a new request, with a new request id."""
        self._open_request.request_id = self._rng.token(16).hex()
        self.pending = True

    def message(self) -> member_pb2.SessionRequest:
        return member_pb2.SessionRequest(open=self._open_request)

    def is_pending(self, request_id: str) -> bool:
        return self.pending and request_id == self._open_request.request_id

    @property
    def resuming(self) -> bool:
        """Whether a resume token is sent. The reply may then take until the previous session's
        lease ends."""
        return bool(self._open_request.resume_token)

    def opened(self, resume_token: bytes) -> None:
        self.pending = False
        self._open_request.resume_token = resume_token
        self._save()

    def closed(self) -> None:
        """The session was closed cleanly, so there is nothing to resume."""
        self._open_request.resume_token = b""
        self._save()

    async def wait_saved(self) -> None:
        """Waits briefly for the state file to be up to date."""
        if self._saving is not None:
            await asyncio.wait({self._saving}, timeout=SAVE_TIMEOUT_S)

    def _save(self) -> None:
        """Writes in a thread: a slow disk must not delay heartbeats or any member's demotion."""
        if self._file is not None and (self._saving is None or self._saving.done()):
            self._saving = asyncio.create_task(self._store_latest())

    async def _store_latest(self) -> None:
        stored = None
        while stored != self._open_request.resume_token:
            stored = self._open_request.resume_token
            try:
                await asyncio.to_thread(self._write_token, stored)
            except RuntimeError as error:  # No thread could be started.
                log.warning("the member's state file cannot be written: %s", error)

    def _write_token(self, resume_token: bytes) -> None:
        """Writes the state file, or removes it if there is no token."""
        if self._file is None:
            return
        state = {
            "group": self._open_request.group,
            "member": self._open_request.member,
            "resume_token": resume_token.hex(),
        }
        try:
            if not resume_token:
                self._file.unlink(missing_ok=True)
                return
            temporary = self._file.with_name(self._file.name + ".new")
            temporary.unlink(missing_ok=True)
            descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with open(descriptor, "w") as file:
                json.dump(state, file)
            temporary.replace(self._file)
        except OSError as error:
            # Only costs time: after a crash, the member waits for its old lease to end.
            log.warning("the member's state file cannot be written: %s", error)

    def _read_token(self) -> bytes:
        if self._file is None or not self._file.exists():
            return b""
        try:
            state = json.loads(self._file.read_text())
            if (state["group"], state["member"]) == (
                self._open_request.group,
                self._open_request.member,
            ):
                return bytes.fromhex(state["resume_token"])
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.warning("the member's state file is ignored: %s: %s", self._file, error)
        return b""
