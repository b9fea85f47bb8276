"""An empty member's attempts to create its group's first database, new or from a backup."""

import logging
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from coord.agent.databases.settings import Database
from coord.agent.databases.storage.layout import MYSQL, POSTGRES, Layout, is_empty
from coord.agent.drivers.base import RetryLater
from coord.agent.drivers.findings import Finding, warning
from coord.errors import CoordError
from coord.interfaces import Clock, NodeMs

log = logging.getLogger("coord.agent")

FIRST_PAUSE_MS: Final = 5000
MAX_PAUSE_MS: Final = 600_000
"""Each attempt reads the whole backup again."""
MAX_CREATION_PAUSE_MS: Final = 20_000
WILL_RESTORE, RESTORING, HAS_DATA = range(3)
"""The progress that a member reports; with data it is at least HAS_DATA. The first keeps others
from creating an empty database, and the second keeps the nodes from preferring one that waits."""


def check_command(settings: Database) -> Iterator[Finding]:
    """For `coord-agent check`, which does not run it."""
    if not (argv := settings.bootstrap_command):
        return
    found = shutil.which(argv[0])
    if found is None or subprocess.run(settings.as_account(("test", "-x", found))).returncode:
        yield Finding(
            f"bootstrap_command: the server's user cannot run {argv[0]}; install it, or give its "
            f"full path"
        )
    if not any("{target}" in argument for argument in argv):
        yield warning(
            "bootstrap_command has no {target}: it must restore into $COORD_CLONE_TARGET then"
        )
    if any(os.path.exists(settings.data / layout.marker) for layout in (POSTGRES, MYSQL)):
        yield warning(
            "bootstrap_command is set, but this member has data: remove it, or the backup is "
            "restored again if this host and the group's record are both lost"
        )


class Bootstrap:
    def __init__(
        self, settings: Database, layout: Layout, clock: Clock, report: Callable[[str], None]
    ) -> None:
        """`report` is told why the member does not serve."""
        self._clock = clock
        self._report = report
        self._restores = bool(settings.bootstrap_command)
        self._failure = ""
        """Why the last failed attempt failed. Only `end` clears it."""
        self._pause_ms = FIRST_PAUSE_MS
        """The pause after the next failure. Each failure doubles it, up to a limit."""
        self._retry_ms = NodeMs(0)
        """No attempt begins before this time."""
        self.progress: int | None = None
        """What the member reports while it has no data: WILL_RESTORE, or RESTORING during an
        attempt. None if it has nothing to restore."""
        with suppress(OSError):  # The driver reports it.
            if settings.bootstrap_command and is_empty(settings.data, layout):
                self.progress = WILL_RESTORE

    @property
    def problem(self) -> str:
        """The last failure, until the next attempt is due."""
        return self._failure if self._clock.node_ms() < self._retry_ms else ""

    def end(self) -> None:
        """Call when the group is known to have a database."""
        self.progress, self._failure = None, ""

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Raises RetryLater if the block fails, or if it is too early to run it again."""
        if self.problem:
            raise RetryLater(self.problem)
        doing = (
            "restoring the database from a backup" if self._restores else "creating the database"
        )
        log.info("%s", doing)
        again = f", again after: {self._failure}" if self._failure else ""
        self._report(f"it is {doing}{again}")
        self.progress = RESTORING if self._restores else None
        try:
            yield
        except CoordError as error:
            failed = "the restore" if self._restores else "creating the database"
            self._failure = f"{failed} failed: {error.message}"
            log.error("%s; trying again in %d s", self._failure, self._pause_ms // 1000)
            self._retry_ms = self._clock.node_ms() + self._pause_ms
            longest = MAX_PAUSE_MS if self._restores else MAX_CREATION_PAUSE_MS
            self._pause_ms = min(2 * self._pause_ms, longest)
            raise RetryLater(self._failure) from None
        finally:
            self.progress = WILL_RESTORE if self._restores else None
            self._report("")
