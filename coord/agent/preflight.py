"""Runs the preflight of a member's database driver. It may block: for `coord-agent check` only."""

from coord.agent.config.member import Settings
from coord.agent.drivers.postgres.settings import Postgres
from coord.agent.findings import Finding
from coord.errors import CoordError


async def findings_of(member: Settings) -> list[Finding]:
    """Imports a driver only when it is used, because its client library is optional."""
    database = member.database
    try:
        if isinstance(database, Postgres):
            from coord.agent.drivers.postgres import preflight as postgres

            return await postgres.preflight(database)
        if database is not None:
            from coord.agent.drivers.mysql import preflight as mysql

            return await mysql.preflight(database)
    except (CoordError, OSError) as error:
        return [Finding(f"the database could not be examined: {error}")]
    return []
