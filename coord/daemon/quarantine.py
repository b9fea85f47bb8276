"""Keeps a node whose state diverged from starting again with the same data directory."""

import logging

from coord.errors import ConfigError
from coord.ports import Disk

log = logging.getLogger("coord.daemon")

MARKER = "diverged"


def quarantine(disk: Disk, reason: str) -> None:
    try:
        disk.append(MARKER, reason.encode())
        disk.sync(MARKER)
        disk.sync_names()
    except OSError as error:
        # If the node restarts with the same state, the next checkpoint stops it again.
        log.error("the data directory could not be marked as diverged", extra={"why": str(error)})


def check_quarantine(disk: Disk) -> None:
    """Raises ConfigError, after which the systemd unit does not restart the node."""
    if MARKER in disk.names():
        reason = disk.read(MARKER).decode(errors="replace")
        raise ConfigError(f"the data directory has the marker file '{MARKER}': {reason}")
