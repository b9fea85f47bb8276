"""Notices commits that wait for an acknowledgement which no standby will send. No I/O.

A standby acknowledges a transaction only when it receives it. If the connection breaks before the
acknowledgement arrives, the standby reconnects by GTID and is not sent that transaction again. The
commit then waits for the acknowledgement of a later one. An idle server has none, and MariaDB logs
no more while two groups of commits wait.
"""

from collections.abc import Iterable

from coord.agent.databases.mysql.server.binlog import Position
from coord.agent.databases.mysql.server.state import ServerState


class LostAcks:
    def __init__(self, address: str) -> None:
        """`address`: the primary's."""
        self._address = address
        self._acknowledged: int | None = None
        """The primary's counter in the previous cycle, if commits waited."""

    def update(
        self, primary: ServerState, promotable: Iterable[ServerState | None]
    ) -> Position | None:
        """If commits have waited for a whole cycle although a promotable standby has stored all
        that the primary has logged, return that standby's position in the primary's log."""
        before = self._acknowledged
        self._acknowledged = primary.acknowledged if primary.waiting else None
        if before is None or before != self._acknowledged or not primary.history:
            return None
        for standby in promotable:
            if standby is None or not (standby.ack_active and standby.replica and standby.history):
                continue
            connected = standby.replica.connected and standby.replica.source == self._address
            if connected and standby.history.contains(primary.history):
                return Position(*standby.replica.received)
        return None
