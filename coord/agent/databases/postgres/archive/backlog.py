"""On a primary: gives the archiver the files of earlier timelines that may not be archived.

The last primary may have archived such a file without any member having seen that, and many
commands fail if the archive has the file already. The archiver never skips a file, so one that
fails is taken out of its queue and tried again later.
"""

import logging
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from coord.agent.databases.postgres.archive.names import DONE, READY, describe
from coord.agent.databases.postgres.archive.reading import Primary, Statistics
from coord.agent.databases.postgres.archive.store import Store
from coord.core.warnings import DatabaseCode, StatusWarning
from coord.interfaces import NodeMs

log = logging.getLogger("coord.agent")

ACCEPT: Final = "accept"
"""An operator creates this file in the store to give up what is missing or refused."""
GAVE_UP_MS: Final = 2000
"""The archiver tries a file three times, a second apart, whatever happens to its mark."""
GAVE_UP_FAILURES: Final = 9
"""On a busy server it begins again without a pause."""
RETRY_MS: Final = 5000
RETRY_MAX_MS: Final = 60_000
REFUSED_RETRY_MS: Final = 3_600_000


@dataclass(slots=True)
class Failure:
    first: Statistics
    """The archiver's statistics when the file first failed. If it has archived others since, the
    archive works and refuses this one."""
    failed: int
    """The archiver's count of failures when the file was last queued."""
    attempts: int = 0
    """How often the file was taken out of the queue. Each time doubles the delay, up to a limit."""
    due_ms: NodeMs | None = None
    """When to queue it again. None until it is first taken out."""


class Backlog:
    """Lasts for one run of the server. Its methods block."""

    def __init__(self, store: Store, *, always: bool) -> None:
        """`always`: the server also archived as a standby, so its .done marks are true."""
        self._store = store
        self._always = always
        self._failures: dict[str, Failure] = {}
        """The held files that the archiver has failed on. `hold` drops those that are no longer
        held."""
        self._missing: set[str] = set()
        """Files that, at the last `hold`, were neither known to be archived nor in pg_wal."""

    def hold(self, primary: Primary) -> None:
        """Notes what has been archived, and keeps the server from removing the rest."""
        store, record, timelines = self._store, self._store.record, primary.timelines
        store.skip_superseded(timelines)
        listing = store.listing()
        record.archived |= primary.archived | timelines.files(
            filter(store.is_finished, record.held)
        )
        if self._always:
            record.archived |= timelines.files(
                timelines.unconfirmed(record.archived) & listing.done
            )
        unconfirmed = timelines.unconfirmed(record.archived)
        queued = set(filter(timelines.is_inherited, listing.ready))
        candidates = (unconfirmed & listing.files) | queued | record.held
        archived = {name for name in candidates if timelines.includes(record.archived, name)}
        if not self._always:
            store.mark((archived & listing.files) - listing.done, DONE)
        new = candidates - archived - record.held
        # One that was queued may have been archived since the listing.
        store.mark(new - queued, "")
        new = {name for name in new if (store.wal / name).exists()}
        record.held = (record.held - archived) | new
        record.refused = record.refused & record.held
        self._failures = {n: one for n, one in self._failures.items() if n in record.held}
        self._missing = unconfirmed - record.held - archived
        store.prune(timelines)
        store.save()

    def queue(
        self, primary: Primary, statistics: Statistics, now: NodeMs, allowed: Collection[str] | None
    ) -> bool:
        """Call after `hold`. `allowed`: the only held files to queue, while other members may yet
        report the rest as archived. Returns whether it has changed the queue."""
        store, record, timelines = self._store, self._store.record, primary.timelines
        removed = False
        if statistics.last_archived in record.held:  # Its mark may have been removed too early.
            record.archived |= timelines.files([statistics.last_archived])
        elif statistics.last_failed in record.held:
            removed = self._note_failure(statistics, now)
        due = {name for name in record.held if allowed is None or name in allowed}
        due -= {n for n, one in self._failures.items() if one.due_ms and now < one.due_ms}
        due.discard(statistics.last_archived)
        # A crash can come between the end of a segment and its mark.
        waiting = timelines.waiting(primary.listing) - primary.listing.ready
        due |= {name for name in waiting if timelines.number(name) < primary.writing}
        # In this order, because the archiver turns the first mark into the second.
        due = {one for one in due if not store.has_mark(one, READY) and not store.is_finished(one)}
        for name in due & self._failures.keys():
            self._failures[name].failed = statistics.failed
        if new := due - self._failures.keys():
            log.info("archiving WAL that may not be in the archive yet: %s", describe(new))
        store.mark(due, READY)
        return removed or bool(due)

    def _note_failure(self, statistics: Statistics, now: NodeMs) -> bool:
        """Returns whether it has taken the file out of the queue."""
        name, store = statistics.last_failed, self._store
        failure = self._failures.setdefault(name, Failure(statistics, statistics.failed - 1))
        failures = statistics.failed - failure.failed
        gave_up = statistics.failure_age_ms > GAVE_UP_MS or failures >= GAVE_UP_FAILURES
        if failures <= 0 or not gave_up or not store.has_mark(name, READY):
            return False
        store.mark([name], "")
        if statistics.archived > failure.first.archived:
            store.record.refused = store.record.refused | {name}
        delay = min(RETRY_MS << min(failure.attempts, 8), RETRY_MAX_MS)
        failure.due_ms = now + (REFUSED_RETRY_MS if name in store.record.refused else delay)
        failure.attempts += 1
        return True

    def warnings(self, primary: Primary, offered: Collection[str]) -> list[StatusWarning]:
        """`offered`: the files of which members have copies."""
        timelines = primary.timelines
        record, accept = self._store.record, self._store.path / ACCEPT
        missing, failed = self._missing - set(offered), set(self._failures)
        if accept.exists():
            if missing | failed:
                log.warning("no longer trying to archive %s", describe(missing | failed))
            record.archived |= timelines.files(missing | failed)
            self._store.save()
            accept.unlink()
            return []
        # A shutdown archives its last segment, and no standby is connected any more to see that.
        failed = {
            name for name in failed if name in offered or not timelines.precedes_shutdown(name)
        }
        found, summary = [], "the WAL archive may have a gap"
        if missing:
            why = (
                f": no running member has {describe(missing)}, or knows it to be archived; start "
                f"the former primary, or take a new base backup and then create the file {accept}"
            )
            found.append(DatabaseCode.WAL_MISSING(summary, why))
        if failed:
            why = (
                f": archiving {describe(failed)} of an earlier primary fails; see the server log. "
                f"If the archive has an identical copy already, create the file {accept}"
            )
            found.append(DatabaseCode.WAL_BACKLOG_FAILS(summary, why))
        return found
