"""On a primary: asks all members what they know to be archived, and fetches their copies of WAL."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from coord.agent.databases.postgres.archive import reading
from coord.agent.databases.postgres.archive.names import SEGMENT, Timelines
from coord.agent.databases.postgres.archive.store import Store
from coord.agent.databases.postgres.monitor import Context
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.postgres.server.state import read_identifier
from coord.agent.databases.storage import files
from coord.errors import CoordError
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

PEER_TIMEOUT_S: Final = 3.0
WAIT_MS: Final = 15_000
"""How long a new primary waits for members whose agent runs, but whose server does not answer."""
FETCHED_MAX: Final = 8
"""Nothing more is fetched while this many files of earlier timelines wait in pg_wal."""


class Collector:
    def __init__(
        self, context: Context, store: Store, write: Callable[[Callable[[], None]], Awaitable[None]]
    ) -> None:
        """`write` runs a change of the store."""
        self.offers: dict[str, SqlSession] = {}
        """The files of which members have copies, and where to get each."""
        self._context = context
        self._store = store
        self._write = write
        self._sessions: dict[str, SqlSession] = {}
        """By address, including this member's. The set stays as it is while no node answers."""
        self._all_answered = False
        """All members have answered in one call of `ask`. Never cleared."""
        self._started_ms = context.clock.node_ms()
        self._fetching = ("", 0)
        """The file that is partly fetched, or "", and its bytes so far. The job's timeout may
        cancel a large transfer, which the next call then continues."""

    @property
    def finished_waiting(self) -> bool:
        """Whether the members have had their chance to report files as archived."""
        return self._all_answered or self._context.clock.node_ms() - self._started_ms > WAIT_MS

    def close(self) -> None:
        for session in self._sessions.values():
            session.close()

    async def ask(self, timelines: Timelines) -> None:
        """Includes this member, which may have been primary before."""
        context = self._context
        if not context.group_record.failsafe.offline:
            members = await context.group_record.client.members(context.identity.group)
            addresses = {one.address for one in members if one.role and one.address}
            for address in self._sessions.keys() - addresses:
                self._sessions.pop(address).close()
            for address in addresses - self._sessions.keys():
                self._sessions[address] = SqlSession(context.server, address)
        sessions = list(self._sessions.values())
        answers = await asyncio.gather(*(self._ask(one, timelines) for one in sessions))
        self.offers = {
            name: session
            for session, names in zip(sessions, answers, strict=True)
            for name in names or ()
        }
        self._all_answered |= bool(answers) and None not in answers

    async def _ask(self, session: SqlSession, timelines: Timelines) -> list[str] | None:
        try:
            async with asyncio.timeout(scaled(PEER_TIMEOUT_S)):
                if await read_identifier(session) != self._store.path.name:
                    return []
                names = await reading.read_copies(session)
                record = await reading.read_record(session)
        except (CoordError, TimeoutError) as error:
            log.debug("%s does not say what is archived: %s", session.address, error)
            return None

        def merge() -> None:
            self._store.record.archived |= record.archived

        await self._write(merge)
        return [one for one in names if timelines.is_inherited(one) and record.owns(timelines, one)]

    async def fetch(self, primary: reading.Primary) -> bool:
        """Brings the oldest copy that the server lacks into pg_wal. False if there is none."""
        store, timelines = self._store, primary.timelines
        archived, held = store.record.archived, store.record.held
        room = files.free_bytes(store.wal) > files.FREE_BYTES_MIN + 4 * timelines.segment_bytes
        if len(held - store.record.refused) >= FETCHED_MAX or not room:
            return False
        for name in sorted(self.offers.keys() - held):
            if timelines.includes(archived, name):
                continue
            # A recovery that finds such a segment but not its replacement leaves the history.
            replacement = timelines.replacement(name)
            if not replacement or timelines.includes(archived, replacement):
                return await self._fetch(name, timelines)
            if timelines.number(replacement) == primary.writing:
                await self._context.server.query("SELECT pg_switch_wal()")
        return False

    async def _fetch(self, name: str, timelines: Timelines) -> bool:
        store, session = self._store, self.offers[name]
        offset = self._fetching[1] if self._fetching[0] == name else 0
        self._fetching = (name, offset)  # Before the first write replaces another file's part.
        while content := await reading.read_copy(session, name, offset):
            await self._write(partial(store.append, content, offset))
            offset += len(content)
            self._fetching = (name, offset)
        self._fetching = ("", 0)
        whole = offset == timelines.segment_bytes if SEGMENT.fullmatch(name) else offset > 0
        if content is None or not whole:
            del self.offers[name]  # The member keeps warning about it.
            return True

        def install() -> None:
            if name not in store.record.held:
                store.install(name)
                store.record.held = store.record.held | {name}
                store.save()

        await self._write(install)
        log.info("fetched %s from %s to archive it", name, session.address)
        return True
