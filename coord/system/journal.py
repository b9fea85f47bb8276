"""Gives log lines their priority in systemd's journal, which reads it from a prefix such as `<4>`.

Every line is an entry of its own. Without a prefix, it has the priority "info".
"""

import logging
import os
from typing import Final

_PREFIXES: Final = {
    logging.CRITICAL: b"<2>",
    logging.ERROR: b"<3>",
    logging.WARNING: b"<4>",
    logging.INFO: b"<6>",
}


def _is_journal(descriptor: int) -> bool:
    # The variable alone does not tell: a child inherits it even if its output is redirected.
    try:
        status = os.fstat(descriptor)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


IN_USE: Final = "JOURNAL_STREAM" in os.environ and _is_journal(2)
"""Whether stderr led to the journal when this process started."""


def prefix(level: int) -> bytes:
    """The prefix for this level of `logging`; empty unless the journal is in use."""
    if not IN_USE:
        return b""
    return next((text for least, text in _PREFIXES.items() if level >= least), b"<7>")


def as_error(text: str) -> str:
    """Marks a printed message as an error."""
    start = prefix(logging.ERROR).decode()
    return start + text.replace("\n", f"\n{start}")
