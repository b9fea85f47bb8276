"""Replication that has stopped because a restart has emptied a MEMORY table.

The remedy is a clone. Skipping the change would leave outdated rows, and slave_exec_mode=IDEMPOTENT
would hide differences in all other tables too.
"""

from typing import Final

from coord.agent.databases.mysql.checks.preflight_writers import MEMORY_TABLES
from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.replication.context import Context
from coord.agent.databases.mysql.server.state import ReplicaStatus

ROW_ERRORS: Final = (1032, 1062)
"""A row is missing, or exists already because it is the primary that has lost it."""


async def table_to_clone(context: Context, replica: ReplicaStatus) -> str:
    """Return the MEMORY table for which this standby should be cloned now, or ""."""
    keeps_rows = not (isinstance(context.settings, Mysql) or context.settings.clone_command)
    if not keeps_rows or replica.row["Last_SQL_Errno"] not in ROW_ERRORS:
        return ""
    tables = [f"{row['db']}.{row['name']}" for row in await context.server.query(MEMORY_TABLES)]

    def failed(status: ReplicaStatus | None) -> str:
        error = status.apply_error if status else ""
        return next((one for one in tables if f" event on table {one}; " in error), "")

    if table := failed(replica):
        # One at a time, in the order of their names: a stopped standby still acknowledges commits.
        for one in await context.group_record.client.members(context.group):
            if one.role == "standby" and one.member != context.member:
                peer = await context.try_read(one.address)
                if peer is None or (one.member < context.member and failed(peer.replica)):
                    return ""
    return table
