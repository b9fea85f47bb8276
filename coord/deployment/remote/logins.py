"""Connections to hosts that may reboot while a command runs."""

from collections.abc import Callable

from coord.deployment.model import Host
from coord.deployment.remote.ssh import NeedsPassword, SshConnection

RETRY_S = 7.0
"""Between attempts to log in. `ufw limit` blocks an address at its sixth connection in 30 s."""


class SshLogins:
    """Has at most one connection to each host. Only one thread at a time may use a host's."""

    def __init__(self, ask_password: Callable[[str], str] | None) -> None:
        self._ask_password = ask_password
        self._connections: dict[str, SshConnection] = {}
        self._passwords: dict[str, str] = {}
        """For sudo, by host. The operator types each only once."""

    def connect(self, host: Host, *, may_ask: bool = True) -> SshConnection:
        """The open connection, or a new one. Raises HostError."""
        if (connection := self._connections.get(host.name)) and connection.is_open:
            return connection
        self.disconnect(host)
        ask = self._ask_password if may_ask else None
        known = [self._passwords[host.name]] if host.name in self._passwords else []

        def password(prompt: str) -> str:
            if known:
                return known.pop()
            if ask is None:
                raise NeedsPassword(f"{host.name}: sudo no longer accepts the password")
            self._passwords[host.name] = ask(prompt)
            return self._passwords[host.name]

        connection = SshConnection(host, password if ask or known else None)
        self._connections[host.name] = connection
        return connection

    def disconnect(self, host: Host) -> None:
        if connection := self._connections.pop(host.name, None):
            connection.close()

    def interrupt(self) -> None:
        """Ends the operations of all threads."""
        for connection in [*self._connections.values()]:
            connection.interrupt()

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()
