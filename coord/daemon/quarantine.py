"""Keeps a node that made a fatal finding, or was removed, from starting with the same directory.

A restart would forget the finding: a later leader knows nothing of a rollback, and would overwrite
contradicted entries. All findings use one marker file.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from coord.engine.interface import Contradiction, RolledBack
from coord.engine.storage.journal import MARKER, NO_DOWNGRADE
from coord.errors import ConfigError, CoordError
from coord.interfaces import Disk
from coord.node.coordinator import RaftCoordinator
from coord.node.state_check import StateDiverged
from coord.node.threads import Worker

log = logging.getLogger("coord.daemon")

REMOVED_MARKER = "removed"
FINDINGS = (StateDiverged, RolledBack, Contradiction)
LOG_FINDING = "finding about the log: "
"""Starts the marker's text if the node's state is correct for its log, and fit for a backup."""
LAST_REPORT_S = 0.1
"""How long the connections stay open for the report that tells the peers of the finding."""


@dataclass(frozen=True, slots=True)
class Markers:
    """Writes the marker of a running node that must stop."""

    disk: Disk
    thread: Worker
    close_ports: Callable[[], Awaitable[None]]

    async def store(self, reason: str, marker: str = MARKER) -> bool:
        """Runs `quarantine`, and closes the ports if it waits for a slow disk."""
        stored = self.thread.call(lambda: quarantine(self.disk, reason, marker))
        await asyncio.sleep(LAST_REPORT_S)
        if not stored.done():
            await self.close_ports()
        return await stored


async def run_until_finding(coordinator: RaftCoordinator, markers: Markers) -> None:
    """Runs the coordinator. If a fatal finding stops it, stores that here and on its peers."""
    coordinator.state_check.load_findings(markers.disk, markers.thread)
    try:
        await coordinator.run()
    except FINDINGS as error:
        coordinator.state_check.announce(error)
        if not await markers.store(_describe(error)):
            raise ConfigError(error.message) from error  # Its exit code prevents a restart.
        raise


def store_finding(disk: Disk, error: CoordError) -> bool:
    return quarantine(disk, _describe(error))


def _describe(error: CoordError) -> str:
    return ("" if isinstance(error, StateDiverged) else LOG_FINDING) + error.message


def quarantine(disk: Disk, reason: str, marker: str = MARKER) -> bool:
    """False: the marker may not be on disk."""
    try:
        disk.append(marker, reason.encode())
        disk.sync(marker)
        disk.sync_names()
    except OSError as error:
        # If the node is started again, its peers stop it.
        log.error(f"the data directory could not be marked as {marker}", extra={"why": str(error)})
        return False
    return True


def check_quarantine(disk: Disk) -> None:
    """Raises ConfigError, after which the systemd unit does not restart the node."""
    for marker in (MARKER, REMOVED_MARKER):
        if reason := _reason_in(disk, marker):
            raise ConfigError(f"the data directory has the marker file '{marker}': {reason}")


def has_diverged_state(disk: Disk) -> bool:
    reason = _reason_in(disk, MARKER)
    return bool(reason) and not reason.startswith(LOG_FINDING)


def _reason_in(disk: Disk, marker: str) -> str:
    """Empty if there is no such marker, or if it is only `NO_DOWNGRADE`."""
    if marker not in disk.names():
        return ""
    text = disk.read(marker) or b"see the node's earlier log"
    return text.removeprefix(NO_DOWNGRADE).decode(errors="replace")
