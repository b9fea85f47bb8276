"""Whether a candidate works on its promotion, also inside one long transaction.

Reads are no evidence, because its clients read too. An applier that searches a table shows in the
CPU time of its thread.
"""

from contextlib import suppress
from typing import Final

from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.server.control import READ_TIMEOUT_S, ReplicationControl
from coord.agent.databases.promotion_watch import Activity
from coord.agent.databases.settings import SynchronousMode
from coord.errors import Unavailable
from coord.system.process import process_stat

WRITES: Final = """
SHOW GLOBAL STATUS WHERE variable_name IN ('Innodb_buffer_pool_write_requests',
  'Innodb_os_log_written', 'Innodb_lsn_current', 'Key_write_requests')"""
"""Reads the write counters, which also grow while crash recovery rolls back a transaction."""
READS: Final = """
SHOW GLOBAL STATUS WHERE variable_name IN ('Innodb_buffer_pool_read_requests', 'Key_read_requests')
"""
MARIADB_APPLIERS: Final = """
SELECT tid AS task FROM information_schema.processlist
WHERE command IN ('Slave_SQL', 'Slave_worker')"""
MYSQL_APPLIERS: Final = """
SELECT thread_os_id AS task FROM performance_schema.threads
WHERE name RLIKE '/(replica_sql|replica_worker|ddl_thread|parallel_read_thread)$'"""
ACTIVE_TICKS: Final = 3
"""More CPU time than a waiting thread uses before a promotion counts as stalled."""


class ActivitySampler:
    """Samples the activity of one promotion."""

    def __init__(self, control: ReplicationControl) -> None:
        self._control = control
        self._values: dict[str, object] = {}
        """The last known positions and counters. Any change is progress."""
        self._tasks: list[int] = []
        """The appliers' threads, as last known."""
        self._ticks: dict[int, int] = {}
        """The CPU time of each when it was found, or last counted as working."""

    async def sample(self) -> Activity:
        server, before, is_behind = self._control.server, dict(self._values), False
        appliers = MYSQL_APPLIERS if isinstance(server.settings, Mysql) else MARIADB_APPLIERS
        with suppress(Unavailable):
            state = await self._control.read()
            self._values["position"] = (state.applied, state.replica and state.replica.received)
            if state.history is None and not (state.replica and state.replica.applying):
                return Activity.WORKED  # The agent is reading the relay log after a restart.
            if state.history is None and server.settings.synchronous_mode == SynchronousMode.ON:
                return Activity.WORKED  # It may have the only copy of commits beyond its progress.
            is_behind = state.history is None or not state.applied.contains(state.history)
        with suppress(Unavailable):
            self._values["writes"], reads, tasks = await server.query_each(
                WRITES, READS, appliers, timeout_s=READ_TIMEOUT_S
            )
            self._tasks = [row["task"] for row in tasks]
            if is_behind and not self._ticks:  # The threads may be hidden from the agent.
                self._values["reads"] = reads
        if self._appliers_worked() or self._values != before:
            return Activity.WORKED
        return Activity.REPLAY_WAITED if is_behind else Activity.NONE

    def _appliers_worked(self) -> bool:
        before, self._ticks, worked = self._ticks, {}, False
        for task in self._tasks:
            with suppress(OSError):
                stat = process_stat(f"{task}/task/{task}")
                self._ticks[task] = before.get(task, stat.cpu_ticks)
                # In the state D, it waits for a disk that is slow but not stalled.
                if stat.state == "D" or stat.cpu_ticks >= self._ticks[task] + ACTIVE_TICKS:
                    self._ticks[task], worked = stat.cpu_ticks, True
        return worked
