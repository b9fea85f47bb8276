"""What a member asks for when it opens a session, and its proof of being the same member again."""

import asyncio
import json
import os
from pathlib import Path

from coord.api.v1 import member_pb2
from coord.logqueue import sdk_logger
from coord.ports import RandomSource

log = sdk_logger("coord.client.joining")

SAVE_S = 0.5
"""How long joining and leaving wait for the state file."""


class Registration:
    """The wish for a session: repeated under one request id until it is answered."""

    def __init__(
        self, wish: member_pb2.Open, rng: RandomSource, state_file: str | Path | None = None
    ) -> None:
        """`state_file` keeps the resume token over restarts. Whoever reads it can speak for the
        member, so it is readable by its owner only."""
        self._open_request = wish
        self._rng = rng
        self._file = None if state_file is None else Path(state_file)
        self._saving: asyncio.Task[None] | None = None
        self.wanted = False
        """Asked for, and not answered yet."""
        wish.resume_token = b""

    async def load(self) -> None:
        """Reads the state file in a thread: other members may share this event loop."""
        if self._file is not None:
            try:
                self._open_request.resume_token = await asyncio.to_thread(self._read_token)
            except RuntimeError as error:  # No thread could be started.
                log.warning("the member's state file is ignored: %s: %s", self._file, error)

    def begin(self) -> None:
        """A new wish: a new request id."""
        self._open_request.request_id = self._rng.token(16).hex()
        self.wanted = True

    def message(self) -> member_pb2.SessionRequest:
        return member_pb2.SessionRequest(open=self._open_request)

    def is_mine(self, request_id: str) -> bool:
        return self.wanted and request_id == self._open_request.request_id

    @property
    def resuming(self) -> bool:
        """The answer may take as long as what is left of the last session's lease."""
        return bool(self._open_request.resume_token)

    def opened(self, resume_token: bytes) -> None:
        self.wanted = False
        self._open_request.resume_token = resume_token
        self._save()

    def left(self) -> None:
        """The session was ended in peace: nothing is left to resume."""
        self._open_request.resume_token = b""
        self._save()

    async def saved(self) -> None:
        """Waits briefly for the state file to be up to date."""
        if self._saving is not None:
            await asyncio.wait({self._saving}, timeout=SAVE_S)

    def _save(self) -> None:
        """In a thread: a slow disk must delay neither heartbeats nor any member's demotion."""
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
        place = {
            "group": self._open_request.group,
            "member": self._open_request.member,
            "resume_token": resume_token.hex(),
        }
        try:
            if not resume_token:
                self._file.unlink(missing_ok=True)
                return
            fresh = self._file.with_name(self._file.name + ".new")
            fresh.unlink(missing_ok=True)
            descriptor = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with open(descriptor, "w") as file:
                json.dump(place, file)
            fresh.replace(self._file)
        except OSError as error:
            # Costs only time: after a crash the member waits for its old lease to end.
            log.warning("the member's state file cannot be written: %s", error)

    def _read_token(self) -> bytes:
        if self._file is None or not self._file.exists():
            return b""
        try:
            place = json.loads(self._file.read_text())
            if (place["group"], place["member"]) == (
                self._open_request.group,
                self._open_request.member,
            ):
                return bytes.fromhex(place["resume_token"])
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.warning("the member's state file is ignored: %s: %s", self._file, error)
        return b""
