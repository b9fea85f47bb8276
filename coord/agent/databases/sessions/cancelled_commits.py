"""Notices commits that stop waiting for a standby although none has confirmed anything.

PostgreSQL and MariaDB report success if such a wait is cancelled, and have no setting against that.
The primary then records the commit as one that a successor must have. A commit that still waits is
not recorded, and does not prevent a failover.

This is done by sampling, so it misses short waits. That is why the log of a diverged copy is kept
even after a failover under `strict`.
"""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Hashable, Set
from contextlib import suppress
from typing import Final, NamedTuple

from coord.agent.databases.lineage.tracker import LineageTracker
from coord.agent.databases.replication.history import History
from coord.agent.databases.sessions.client_sockets import ClientSocket
from coord.errors import CoordError

log = logging.getLogger("coord.agent")

CYCLE_S, WAITING_CYCLE_S = 0.25, 0.05
HOLD_SAMPLES: Final = 8
"""After this many samples without a confirmation, the kernel holds back the answers to waiting
commits. That gives the agent about 200 ms to record a commit before its client hears of it."""


class Sample(NamedTuple):
    waiting: Set[tuple[int, Hashable]]
    """The session of each waiting commit, and what tells it from that session's next one."""
    confirmations: Hashable
    """Read afterwards. It changes with everything that may rightly end a wait."""


class CancelledCommits(ABC):
    """For one primary. The abstract methods raise CoordError."""

    def __init__(self, lineage: LineageTracker) -> None:
        self._lineage = lineage
        self._last: Sample | None = None
        """The previous sample. None at first and after a failed one, so that commits which ended
        with a restart of the server do not count as cancelled."""
        self._unchanged = 0
        """How many samples in a row have shown no new confirmation. It stays at 1 while no commit
        waits, so that an idle server does not reach HOLD_SAMPLES."""
        self._unrecorded = False
        """A cancellation was seen, and the position that includes its commit is still to be
        read."""
        self._logged = False
        """A cancellation has been logged since the last confirmation."""
        self._held: dict[int, ClientSocket | None] = {}
        """The sessions whose answers are to be held back. None: the socket was not found, and is
        not looked for again during this wait."""

    @abstractmethod
    async def _sample(self) -> Sample: ...

    @abstractmethod
    async def _position(self) -> History:
        """One that includes every commit so far, and that the server would have after a crash."""

    @abstractmethod
    async def _sockets(self, sessions: Set[int]) -> dict[int, ClientSocket]:
        """May also raise OSError or ValueError."""

    async def run(self) -> None:
        try:
            while True:
                try:
                    await self.check()
                except CoordError as error:
                    log.debug("cannot check for cancelled commits: %s", error)
                    await self._hold(set())
                waits = self._last and self._last.waiting
                await asyncio.sleep(WAITING_CYCLE_S if waits else CYCLE_S)
        finally:
            await self._hold(set())

    async def check(self) -> None:
        last, self._last = self._last, None  # After an error, the server may have restarted.
        sample = self._last = await self._sample()
        if last is None or last.confirmations != sample.confirmations:
            self._unchanged, self._logged = 0, False
        else:
            # In the first sample with a confirmation, its commit may not have woken up yet.
            self._unrecorded |= bool(self._unchanged and last.waiting - sample.waiting)
            self._unchanged = self._unchanged + 1 if sample.waiting else 1
        if self._unrecorded:
            await self._record()
        is_stalled = self._unchanged >= HOLD_SAMPLES
        await self._hold({session for session, _ in sample.waiting if is_stalled})

    async def _record(self) -> None:
        position = await self._position()
        self._unrecorded = False  # The tracker repeats a write that fails.
        if not self._logged:
            self._logged = True
            log.warning(
                "a commit was cancelled while it waited for a standby, and its client may have "
                "been told that it succeeded. No standby takes over by itself until it has %s",
                position,
            )
        await self._lineage.refresh(confirmed=position, at_once=True)

    async def _hold(self, sessions: Set[int]) -> None:
        for session in self._held.keys() - sessions:
            if socket := self._held.pop(session):
                with suppress(OSError):
                    socket.hold_answers(on=False)
        if new := sessions - self._held.keys():
            self._held |= dict.fromkeys(new)
            with suppress(CoordError, OSError, ValueError):
                for session, socket in (await self._sockets(new)).items():
                    self._held[session] = socket
                    socket.hold_answers(on=True)
