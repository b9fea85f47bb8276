"""MariaDB and MySQL as members: one primary, and standbys that replicate from it by GTID.

Every server starts read-only, and only a promotion changes that. Once its agent's lease is over, a
server is dead (see guardian.py), so there is no moment in which two accept writes.

A commit is acknowledged when ANY standby has it (semi-synchronous replication), so the coordinator
cannot know beforehand who has everything. Instead the new primary asks the others before it takes
writes, and fetches what it lacks. It must reach all of them but one: the one that is missing is
either the old primary, or the old primary is among those that answer.

A returned primary goes on from where it was. If it has something that nobody else has, it is copied
anew: there is no way to rewind.

This module has what both kinds do alike; mariadb.py and mysql.py say it in their own words.
"""

import asyncio
import logging
import signal
from abc import ABC, abstractmethod
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from typing import Any, ClassVar, Final, Generic, TypeVar

from coord.agent.actions import Turn
from coord.agent.drivers.database import FULL, Copies, Sole, mind_the_disk
from coord.agent.drivers.mysql.semisync_server import ASTRAY, EMPTY, FIRST, PID_FILE, Server
from coord.agent.drivers.sync_state import SyncState
from coord.agent.roles import HookRole, Station
from coord.agent.settings import Identity
from coord.errors import CoordError, StorageError, Unavailable
from coord.ports import Clock

log = logging.getLogger("coord.agent")

KEEP_S: Final = 1.0
TELL_S: Final = 3600.0
"""For a whole copy of the primary; its length does not keep anybody waiting."""
CATCH_UP_S: Final = 10
LAST_S: Final = 0.3
"""For the last one to say what it has. Most often its host is dead, and nobody need wait for it."""

Kind = TypeVar("Kind", bound=Server)


async def first_answers(asked: Mapping[str, Coroutine[Any, Any, str | None]]) -> dict[str, str]:
    """What members have, by address; without those that do not say. Once all but one have answered,
    the last one gets LAST_S.

    One that has nothing has lost its data, or has none yet. It cannot speak for what was
    acknowledged, not even if it was the primary, so it counts as one that does not say.
    """
    tasks = {asyncio.create_task(ask): address for address, ask in asked.items()}
    left, answers = set(tasks), 0
    try:
        while left and answers < len(tasks) - 1:
            done, left = await asyncio.wait(left, return_when=asyncio.FIRST_COMPLETED)
            answers += sum(bool(task.result()) for task in done)
        if left:
            await asyncio.wait(left, timeout=LAST_S)
        return {one: at for task, one in tasks.items() if task.done() and (at := task.result())}
    finally:
        for task in tasks:
            task.cancel()


class SemisyncRole(ABC, Generic[Kind]):
    """See `roles.Role`. Must be made in a running event loop."""

    turns = frozenset(Turn)
    prepares = True

    read_only: ClassVar[str]
    """The server's variable that holds back everybody it can."""
    waits: ClassVar[str]
    """The server's variable that makes commits wait for a standby."""

    def __init__(self, identity: Identity, server: Kind, hooks: HookRole, clock: Clock) -> None:
        """`hooks` are told of the role, too, after the server."""
        self.trouble = ""
        self._group = identity.group
        self._me = identity.id
        self._hooks = hooks
        self._server = server
        self._sole = Sole(server.data, PID_FILE)
        self._sync_state = SyncState(identity, clock)
        self._progress: int | None = None
        self._keeping: asyncio.Task[None] | None = None

    # ---- what each kind says in its own words ----

    @abstractmethod
    def order(self, position: str) -> tuple[int, int]:
        """How new a position is: greater is newer. The second number is the member's progress."""

    @abstractmethod
    def ahead(self, one: str, other: str) -> bool:
        """Whether the position `one` has something that counts and `other` lacks."""

    @abstractmethod
    async def _begin_copy(self, data: str) -> None:
        """Makes what a standby of this database starts with."""

    @abstractmethod
    async def _take_over(self, station: Station) -> None:
        """Sees to it that this server has everything acknowledged, and follows nobody."""

    @abstractmethod
    async def _follow(self, primary: str) -> None:
        """Replicates from the server at host:port."""

    @abstractmethod
    async def _fetch(self, place: str, position: str) -> None:
        """Gets this far, from another standby."""

    @abstractmethod
    async def _position(self, place: str) -> str | None:
        """All that a server has on its disk, whether applied or not; None: it does not say."""

    @abstractmethod
    async def _mind_replication(self) -> None:
        """Once in KEEP_S, while the server runs."""

    # ---- before the server starts ----

    def resume(self, station: Station) -> None:
        # All else is in the server and its files.
        self._sole.resume()
        self._begin_to_keep()

    def _begin_to_keep(self) -> None:
        if self._keeping is None:
            self._keeping = asyncio.create_task(self._keep())

    async def prepare(self, station: Station) -> None:
        self._sole.begin()
        self._begin_to_keep()
        await self._room()
        await self._server.prepare()
        server, left = self._server, await self._sync_state.look()
        if left.data and not server.name():
            await server.finish_creation(left.data)
        name = server.name()
        if name and left.data and name != left.data:
            self.trouble = (
                f"{server.data} is another database ({name}) than the one of group {self._group} "
                f"({left.data}). Move it away, and this member will be a copy of the primary"
            )
            raise StorageError(self.trouble, directory=server.data)
        whole = bool(name) and not server.marked(EMPTY) and not server.marked(ASTRAY)
        if station.term:
            if left.data and not whole:
                self.trouble = "it has no whole copy of its group's data"
                raise Unavailable(f"{server.data}: {self.trouble}, and cannot be primary")
            name = name or await server.create()
            await self._sync_state.name(station.slot, station.term, name, ())
            await server.finish_creation(name)
        elif not whole:
            self.trouble = "it has no data yet" if left.data else ""
            data = await self._named()
            self.trouble = "it has no data yet"
            await self._begin_copy(data)
        await server.prepare()

    async def _room(self) -> None:
        """Waits for some on the disk. The server would wait, too, and go on a minute too late."""
        while True:
            if not mind_the_disk(self._server.data, ""):
                return
            await asyncio.sleep(KEEP_S)

    async def _named(self) -> str:
        """Waits for there to be a database. Called off if this member has to make it."""
        while True:
            if data := (await self._sync_state.look()).data:
                return data
            await asyncio.sleep(KEEP_S)

    def command(self, station: Station) -> tuple[str, ...]:
        return self._server.command()

    def will(self, station: Station) -> tuple[str, ...]:
        return self._hooks.will(station)

    async def progress(self) -> int | None:
        return self._progress

    # ---- while it runs ----

    async def tell(self, turn: Turn, station: Station) -> None:
        try:
            async with asyncio.timeout(TELL_S):
                if turn == Turn.PROMOTE:
                    await self._promote(station)
                elif turn == Turn.DEMOTE:
                    await self._hand_over()
                elif station.primary and station.primary != station.member:
                    await self._follow(station.primary_address)
        except TimeoutError:
            raise Unavailable(f"the server did not do it within {TELL_S:g} s") from None
        if turn in self._hooks.turns:
            await self._hooks.tell(turn, station)

    async def _promote(self, station: Station) -> None:
        server = self._server
        if server.marked(EMPTY):
            raise Unavailable("its copy of the data is not whole")
        await self._sync_state.name(station.slot, station.term, server.name(), ())
        await self._take_over(station)
        first = server.settings.first_sql
        if server.marked(FIRST):
            if first is not None:
                await server.ask(*(one for one in first.read_text().split(";\n") if one.strip()))
            server.mark(FIRST, on=False)
        # Not before: a standby would wait for standbys of its own, and there may be none yet.
        waits = "OFF" if server.settings.copies == Copies.OFF else "ON"
        if server.settings.copies == Copies.ON:
            await server.ask(f"SET GLOBAL {self.waits.replace('enabled', 'timeout')} = 1000")
        await server.ask(f"SET GLOBAL {self.waits} = {waits}")
        await self._open()
        self.trouble = ""

    async def _open(self) -> None:
        """Lets clients write."""
        await self._server.ask("SET GLOBAL read_only = OFF")

    async def _look_round(self) -> tuple[int, dict[str, str]]:
        """How many other members there are, and what they have that say so."""
        members = await self._sync_state.client.members(self._group)
        others = [one.address for one in members if one.member != self._me and one.address]
        return len(others), await first_answers({one: self._position(one) for one in others})

    async def _gather(self, others: int, known: dict[str, str], *, strict: bool) -> None:
        """Fetches what another standby has and this one lacks. `strict`: or fails."""
        if len(known) < others - 1 and strict:
            raise Unavailable(
                f"only {len(known)} of {others} other members say what they have, and an "
                f"acknowledged commit may be on one of the rest: bring one back"
            )
        here = await self._position(self._server.place) or ""
        for place in sorted(known, key=lambda one: self.order(known[one]), reverse=True):
            if self.ahead(known[place], here):
                log.info("fetching from %s what this standby lacks: %s", place, known[place])
                try:
                    await self._fetch(place, known[place])
                except Unavailable:
                    if strict:
                        raise
                    log.warning("%s has more than this server, and cannot be asked for it", place)
                here = await self._position(self._server.place) or ""

    async def _hand_over(self) -> None:
        """No more writes; waits a moment for one standby to have everything, and ends."""
        if self.trouble.startswith(FULL) and self._server.settings.copies != Copies.OFF:
            # It waits for room, and heeds nothing else. A standby has what was acknowledged.
            self._server.signal(signal.SIGKILL)
            return
        with suppress(CoordError):
            # Commits that wait for a standby hold this up; they will fail when the server ends.
            patience = f"SET lock_wait_timeout = {CATCH_UP_S}"
            await self._server.ask(patience, f"SET GLOBAL {self.read_only} = ON")
            here = await self._position(self._server.place) or ""
            members = await self._sync_state.client.members(self._group)
            others = [one.address for one in members if one.role == "standby" and one.address]
            for _ in range(50):
                found = await asyncio.gather(*(self._position(one) for one in others))
                if not others or any(not self.ahead(here, at or "") for at in found):
                    return
                await asyncio.sleep(0.05)

    async def _keep(self) -> None:
        """Looks after the server for as long as the agent runs."""
        while True:
            await asyncio.sleep(KEEP_S)
            self.trouble = mind_the_disk(self._server.data, self.trouble)
            if not self._server.marked(PID_FILE) or self._server.marked(EMPTY):
                continue
            try:
                await self._server.apply_settings()
                here = await self._position(self._server.place)
                if here is not None:
                    self._progress = self.order(here)[1]
                await self._mind_replication()
            except CoordError as error:
                log.debug("the server was not looked after: %s", error)
            except Exception:
                log.exception("a defect in looking after the server")

    def _give_up_data(self, why: str, detail: str) -> None:
        """These data cannot follow the primary: ends the server, and it is copied anew."""
        self.trouble = why
        log.warning("%s, and is copied anew: %s", why, detail)
        self._server.mark(ASTRAY)
        self._server.signal(signal.SIGTERM)
