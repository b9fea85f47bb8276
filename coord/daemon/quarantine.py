"""Keeps a node that diverged or was removed from starting again with the same data directory."""

import logging

from coord.errors import ConfigError
from coord.ports import Disk

log = logging.getLogger("coord.daemon")

MARKER = "diverged"
REMOVED_MARKER = "removed"


def quarantine(disk: Disk, reason: str, marker: str = MARKER) -> None:
    try:
        disk.append(marker, reason.encode())
        disk.sync(marker)
        disk.sync_names()
    except OSError as error:
        # If the node restarts, the next checkpoint or its first peer stops it again.
        log.error(f"the data directory could not be marked as {marker}", extra={"why": str(error)})


def check_quarantine(disk: Disk) -> None:
    """Raises ConfigError, after which the systemd unit does not restart the node."""
    for marker in (MARKER, REMOVED_MARKER):
        if marker in disk.names():
            reason = disk.read(marker).decode(errors="replace")
            raise ConfigError(f"the data directory has the marker file '{marker}': {reason}")
