"""Takes a member's backups while it serves as primary, copies them, and deletes expired ones.

Each member reports its backups to the nodes, and reads the others' reports. So a new primary does
not repeat the night's backup, and a former one deletes its old ones. A member that does not answer
may be lost, so its backups do not count.
"""

import asyncio
import logging
from typing import Final

from coord.agent.backups import rules
from coord.agent.backups.jobs import BackupJobs
from coord.agent.backups.settings import BackupSettings
from coord.agent.backups.store import BackupStore, Stored
from coord.agent.settings import Identity
from coord.api.v1 import discovery_pb2, types_pb2
from coord.client.discovery import Client
from coord.core.warnings import DatabaseCode, StatusWarning
from coord.errors import CoordError
from coord.interfaces import Clock
from coord.system.events import wait_at_most
from coord.system.thread_pool import in_background

log = logging.getLogger("coord.agent")

SETTLE_S: Final = 10
"""How long a new primary is left to its clients."""
WAKE_S: Final = 60
"""The longest sleep, because the wall clock may be set meanwhile."""
ASK_S: Final = 600
"""How often the other members' backups are read, if they matter."""


async def others_backups(identity: Identity, clock: Clock) -> list[int]:
    """When the backups that the other members report have begun. Raises CoordError."""
    async with Client(
        identity.endpoints,
        tls=identity.tls,
        token=identity.token or None,
        discover=identity.discover,
        clock=clock,
    ) as client:
        request = discovery_pb2.ListMembersRequest(group=identity.group)
        found = await client._call("ListMembers", request, discovery_pb2.ListMembersResponse)
    others = (member for member in found.members if member.id != identity.id)
    return [one.seconds for member in others for one in member.database_backups.taken_at]


class BackupScheduler:
    def __init__(
        self,
        settings: BackupSettings,
        identity: Identity,
        store: BackupStore,
        jobs: BackupJobs,
        clock: Clock,
    ) -> None:
        self._settings = settings
        self._identity = identity
        self._store = store
        self._jobs = jobs
        self._clock = clock
        self._changed = asyncio.Event()
        self._serves_since_s: float | None = None
        self._own: dict[int, Stored] = {}
        self._others: list[int] = []
        self._asked_s: float | None = None
        """When `_others` was read; None if not since the role has changed."""
        self._step_began_s: float | None = None
        """None between two steps."""
        self._failures = rules.Failures()
        """Of the backup that is missing."""
        self._copy_failures = rules.Failures()
        self.report = types_pb2.DatabaseBackups()
        """The member's backups, for the nodes."""

    def set_serving(self, serving: bool) -> None:
        """Whether the member serves as primary. When that ends, so does a backup, at once."""
        if serving != (self._serves_since_s is not None):
            self._serves_since_s = self._steady_s() if serving else None
            self._asked_s = None
            self._changed.set()
            if not serving:
                self._jobs.interrupt()

    def warnings(self) -> list[StatusWarning]:
        found, now_s = [], self._steady_s()
        # Each program has a timeout, but a call to the file system has none.
        limit_s = self._settings.timeout_ms / 1000 + rules.LATE_S
        if now_s - (self._step_began_s or now_s) > limit_s and self._is_due():
            cause = f": {self._store.directory} does not answer"
            found.append(DatabaseCode.DATABASE_BACKUP_OVERDUE("the backup is overdue", cause))
        elif self._failures.count and self._asked_s is not None and self._is_due():
            newest = self._newest([*self._own, *self._others])
            is_late = 0 < newest < self._wall_s() - rules.DAY_S - rules.LATE_S
            if self._failures.need_warning(now_s, is_late=is_late):
                cause = f": {self._failures.cause}"
                found.append(DatabaseCode.DATABASE_BACKUP_OVERDUE("the backup is overdue", cause))
        if self._copy_failures.need_warning(now_s):
            summary, cause = "a backup is not copied", f": {self._copy_failures.cause}"
            found.append(DatabaseCode.DATABASE_BACKUP_NOT_COPIED(summary, cause))
        return found

    async def run(self) -> None:
        """Runs until it is cancelled. No failure affects the member."""
        while True:
            self._changed.clear()
            await self.step()
            await wait_at_most(self._changed, self._sleep_s())

    async def step(self) -> None:
        """Does what is due."""
        self._jobs.is_interrupted = False
        began_s, was_allowed = self._steady_s(), self._may_begin()
        self._step_began_s = began_s
        if began_s > self._failures.retry_at_s + rules.DAY_S:
            self._failures = rules.Failures()  # They are from an earlier time as primary.
        try:
            await self._read()
            if self._is_due() and self._may_begin():
                await self._ask()
                await self._back_up()
        except Exception as error:
            # An interruption counts too: a dump may be what makes the health checks fail.
            if was_allowed:
                self._note(self._failures, "the backup has failed", error, began_s)
        if not self._is_missing([*self._own, *self._others]):
            self._failures = rules.Failures()
        try:
            await self._delete_expired()
        except OSError as error:
            log.warning("cannot delete old backups: %s", error)
        began_s = self._step_began_s = self._steady_s()
        try:
            await self._copy()
        except Exception as error:
            self._note(self._copy_failures, "cannot copy a backup", error, began_s)
        self._step_began_s = None

    def _note(
        self, failures: rules.Failures, subject: str, error: Exception, began_s: float
    ) -> None:
        failures.add(str(error), began_s, self._steady_s())
        is_expected = isinstance(error, CoordError | OSError)
        log.warning("%s; trying again later: %s", subject, error, exc_info=not is_expected)

    async def _read(self) -> None:
        self._own = await in_background(self._store.read)
        directory = "" if self._settings.command else str(self._store.directory)
        self.report = types_pb2.DatabaseBackups(directory=directory)
        for taken_s in rules.plausible(self._own, self._wall_s()):
            self.report.taken_at.add(seconds=taken_s)

    async def _ask(self) -> None:
        try:
            self._others = await others_backups(self._identity, self._clock)
        except CoordError as error:
            log.debug("cannot read the other members' backups: %s", error)
            self._others = []
        self._asked_s = self._steady_s()

    async def _back_up(self) -> None:
        if not self._is_due():
            return
        taken_s, store = self._wall_s(), self._store
        log.info("taking the nightly backup")
        try:
            await in_background(store.begin)
            await self._jobs.back_up(store.draft)
            await in_background(store.commit, taken_s)
        finally:
            await in_background(store.discard)
        log.info("the backup %s is complete", store.path(taken_s))
        await self._read()

    async def _delete_expired(self) -> None:
        # A primary that relies on another member's backup must notice the loss of that one.
        relies = self._serves_since_s is not None and self._is_missing(list(self._own))
        is_outdated = self._asked_s is None or self._steady_s() - self._asked_s >= ASK_S
        others = []  # An earlier answer may name backups that are lost by now.
        if is_outdated and (relies or len(self._own) > 1):
            await self._ask()
            others = self._others
        sizes = {taken_s: one.size for taken_s, one in self._own.items()}
        expired = rules.expired(sizes, others, self._settings.keep, self._wall_s())
        await in_background(self._store.delete, expired)
        if expired:
            log.info("deleted %d old backups", len(expired))
            await self._read()

    async def _copy(self) -> None:
        """Copies one at a time, the newest first. A former primary still copies its own."""
        if not (pending := self._uncopied()):
            self._copy_failures = rules.Failures()
        elif self._steady_s() >= self._copy_failures.retry_at_s:
            await self._jobs.copy(self._store.path(max(pending)))
            await in_background(self._store.mark_copied, max(pending))
            self._copy_failures = rules.Failures()
            self._changed.set()

    def _uncopied(self) -> list[int]:
        copies = bool(self._settings.copy_command)
        return [at for at, one in self._own.items() if copies and one.size and not one.is_copied]

    def _newest(self, times: list[int]) -> int:
        return max(rules.plausible(times, self._wall_s()), default=0)

    def _is_missing(self, times: list[int]) -> bool:
        """Whether the last night's backup is not among these."""
        at = (self._settings.hour, self._settings.minute)
        return self._newest(times) < rules.last_scheduled(self._wall_s(), *at)

    def _is_due(self) -> bool:
        others = self._others if self._asked_s is not None else []
        return self._serves_since_s is not None and self._is_missing([*self._own, *others])

    def _begin_at_s(self) -> float:
        return max((self._serves_since_s or 0) + SETTLE_S, self._failures.retry_at_s)

    def _may_begin(self) -> bool:
        return self._serves_since_s is not None and self._steady_s() >= self._begin_at_s()

    def _sleep_s(self) -> float:
        now_s = self._steady_s()
        moments = [self._begin_at_s()] if self._is_due() else []
        if self._uncopied():
            moments.append(self._copy_failures.retry_at_s)
        next_minute_s = WAKE_S - self._wall_s() % WAKE_S
        return max(1, min([next_minute_s, *(one - now_s for one in moments)]))

    def _steady_s(self) -> float:
        return self._clock.member_ms() / 1000

    def _wall_s(self) -> int:
        return self._clock.wall_ms() // 1000
