"""A member's request to open a session, and what identifies it and its cluster after a restart."""

import asyncio
import json
import threading
from asyncio.tasks import create_task
from pathlib import Path

from coord.api.v1 import member_pb2
from coord.client.transport.binding import ClusterBinding
from coord.core.failsafe import STOPPED_KEPT, fingerprint
from coord.errors import Conflict
from coord.interfaces import RandomSource
from coord.system import SystemRandomSource
from coord.system.files import write_atomically
from coord.system.logqueue import sdk_logger
from coord.system.thread_pool import in_background
from coord.system.threads import NoThread

log = sdk_logger("coord.client.joining")  # Logger names are public and do not follow file names.

SAVE_TIMEOUT_S = 0.5
"""How long joining and leaving wait for the state file."""
STOP_SAVE_TIMEOUT_S = 5.0
"""Instead, if the file gets the proof of a stop: without that, the group may wait for minutes."""
RECEIPT_SAVE_ACKS = 10
"""A receipt for other groups' changes is saved only after this many heartbeats."""


class Registration:
    """The Open request. It is resent with the same request id until it is answered."""

    def __init__(
        self,
        open_request: member_pb2.Open,
        rng: RandomSource,
        state_file: str | Path | None,
        cluster: ClusterBinding,
    ) -> None:
        """`state_file` keeps the resume token and the cluster across restarts. The token allows
        acting as the member, so only the file's owner can read it."""
        self._cluster = cluster
        self._saved_identity = cluster.identity
        self._saved_cluster: dict[str, object] | None = None
        self._saved_receipt = b""
        self._unsaved_acks = 0
        self._open_request = open_request
        self._rng = rng
        self._file = None if state_file is None else Path(state_file)
        self._saving: asyncio.Task[None] | None = None
        self.pending = False
        """Whether a request is waiting for its reply."""
        self.promise_ms = 0
        """The length of a failsafe promise that may not have ended, from this process or an earlier
        one. A restored cluster may not know that the member has to wait for it."""
        self._has_stopped = False
        open_request.resume_token = b""
        open_request.random_request_id = type(rng) is SystemRandomSource

    @property
    def has_file(self) -> bool:
        return self._file is not None

    @property
    def stopped_certificates(self) -> tuple[str, ...]:
        return tuple(self._open_request.stopped_certificates)

    async def load(self) -> None:
        """Reads the state file in a thread: other members may share this event loop. Raises
        Conflict if the file is from another cluster than theirs."""
        if self._file is None:
            return
        request = self._open_request
        try:
            state = json.loads(await in_background(self._read, self._file))
            if (state["group"], state["member"]) != (request.group, request.member):
                return
            if (stored := state.get("cluster")) and not self._cluster.restore(stored):
                raise Conflict(
                    f"{self._file} is from cluster '{stored['id']}/{stored.get('uid', '')}', but "
                    f"this process belongs to '{self._cluster.identity}'. Correct the endpoints, "
                    f"or delete the file if the member is to change clusters"
                )
            request.resume_token = bytes.fromhex(state["resume_token"])
            self.promise_ms = int(state.get("promise_ms", 0))
            for stopped in state.get("stopped_certificates", ()):
                self._add_stopped(bytes.fromhex(stopped).hex())
        except FileNotFoundError:
            pass
        # RuntimeError: no thread could be started.
        except (OSError, ValueError, KeyError, TypeError, RuntimeError) as error:
            log.warning("the member's state file is ignored: %s: %s", self._file, error)

    def begin(self) -> None:
        """Starts a new request, with a new request id."""
        self._open_request.request_id = self._rng.token(16).hex()
        self.pending = True

    def withdraw(self) -> None:
        """From now on, the request asks for the end of its session. If it opens one first, that
        gets no slot."""
        self._open_request = member_pb2.Open.FromString(self._open_request.SerializeToString())
        self._open_request.withdrawn = self._open_request.nofailover = True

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

    def follow_cluster(self) -> None:
        """For each acknowledgement. A cluster can get its UID during a session: after an upgrade,
        or a restore."""
        self._unsaved_acks += 1
        if self._cluster.identity is not self._saved_identity:
            self._save()
        elif self._unsaved_acks >= RECEIPT_SAVE_ACKS:
            self.save_receipt()

    def save_receipt(self) -> None:
        if self._cluster.receipt != self._saved_receipt:
            self._save()

    def set_promise(self, duration_ms: int) -> None:
        if duration_ms != self.promise_ms:
            self.promise_ms = duration_ms
            self._save()

    def stopped(self, certificate: bytes) -> None:
        """No process will use this failsafe certificate again. That stays true, so any copy of the
        state file may report it, at any time."""
        self._add_stopped(fingerprint(certificate))
        self._has_stopped = True
        self._save()

    def _add_stopped(self, stopped: str) -> None:
        kept = self._open_request.stopped_certificates
        kept[:] = [*(one for one in kept if one != stopped), stopped][-STOPPED_KEPT:]

    async def wait_saved(self) -> None:
        """Waits briefly for the state file to be up to date."""
        if self._saving is not None:
            timeout_s = STOP_SAVE_TIMEOUT_S if self._has_stopped else SAVE_TIMEOUT_S
            await asyncio.wait({self._saving}, timeout=timeout_s)

    def _save(self) -> None:
        """Writes in a thread: a slow disk must not delay heartbeats or any member's demotion."""
        self._saved_identity = self._cluster.identity
        self._saved_receipt, self._unsaved_acks = self._cluster.receipt, 0
        if self._file is None:
            return
        # Not when the file is written: a busy cluster has a new receipt after every write.
        self._saved_cluster = self._cluster.snapshot()
        if self._saving is None or self._saving.done():
            self._saving = create_task(self._store_latest(self._file))

    async def _store_latest(self, path: Path) -> None:
        stored = None
        while stored != (latest := self._encode()):
            stored = latest
            try:
                await self._store(path, stored)
            except (OSError, NoThread) as error:
                log.warning("the member's state file cannot be written: %s", error)

    async def _store(self, path: Path, text: str) -> None:
        try:
            await in_background(self._write, path, text)
        except NoThread:
            if not self._has_stopped or threading.main_thread().is_alive():
                raise
            # No thread starts once the interpreter exits, as in an `atexit` handler.
            self._write(path, text)

    def _encode(self) -> str:
        """Empty if there is nothing to keep."""
        stopped = list(self._open_request.stopped_certificates)
        if not (self._open_request.resume_token or self._cluster.identity or stopped):
            return ""
        state = {
            "group": self._open_request.group,
            "member": self._open_request.member,
            "resume_token": self._open_request.resume_token.hex(),
            "cluster": self._saved_cluster,
            "promise_ms": self.promise_ms,
        }
        return json.dumps(state | ({"stopped_certificates": stopped} if stopped else {}))

    def _read(self, path: Path) -> str:
        return path.read_text()

    def _write(self, path: Path, text: str) -> None:
        if text:
            write_atomically(path, text.encode())
        elif path.is_file():
            path.unlink(missing_ok=True)
