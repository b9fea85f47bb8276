"""A router's settings, from `coordctl router` or the [router] section of agent.toml."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

PROTOCOLS: Final = ("http", "tcp", "postgres")
HOLD_TIMEOUT_MS: Final = 30_000
MAX_CONNECTIONS: Final = 4_000


@dataclass(frozen=True, slots=True, kw_only=True)
class RouterSettings:
    group: str
    host: str
    """The host to listen on, without brackets. "*" is all interfaces."""
    port: int
    protocol: str = "http"
    id: str
    """The router's name in `coordctl status`, unique in the group."""
    state: Path
    """An existing private directory that only this router uses: for the proxy's configuration and
    sockets, and the last primary."""
    hold_timeout_ms: int = HOLD_TIMEOUT_MS
    """A request fails when it has been held this long."""
    max_connections: int = MAX_CONNECTIONS
    """The most connections of callers, and so the most requests that are held."""
