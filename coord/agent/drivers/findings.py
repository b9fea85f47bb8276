"""What a driver's preflight reports to `coord-agent check`."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Finding:
    message: str
    """The cause and the remedy."""
    fatal: bool = True
    """False: a warning, which leaves the exit code at 0."""
    summary: str = ""
    """What `coordctl status` says after a failed start, if the message may quote a secret."""


def warning(message: str) -> Finding:
    return Finding(message, fatal=False)
