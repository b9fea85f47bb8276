"""What a member of agent.toml is to the supervisor and to the coordinator."""

import logging
from typing import Final

from coord.agent.config.member import About, Run, Settings
from coord.agent.drivers.base import Role
from coord.agent.process.guardian_client import Processes
from coord.agent.rules import CheckRule, Rules
from coord.client import aio, drill
from coord.client.callbacks import Callback
from coord.client.session import LeaseKeeper
from coord.client.shared_connection import Company

log = logging.getLogger("coord.agent")

JOIN_MS: Final = 10_000
SESSION: Final = "session.json"
"""In the member's folder: its proof of being the same member again."""


def rules_of(settings: Settings, role: Role) -> Rules:
    program = settings.program
    return Rules(
        always=program.run == Run.ALWAYS,
        turns=role.turns,
        prepared_by_role=role.prepares,
        checks={
            check.name: CheckRule(rise=check.rise, fall=check.fall, host=check.about == About.HOST)
            for check in settings.checks
        },
        stop_timeout_ms=program.stop_timeout_ms,
        start_timeout_ms=program.start_timeout_ms,
        restarts=program.restarts,
        within_ms=program.within_ms,
    )


def strike(
    settings: Settings,
    processes: Processes,
    member: aio.Member,
    kind: str,
    duration_ms: int,
    drill_id: str,
) -> None:
    """Does what a drill asks for, to this member only: others of the agent go on."""
    if kind == "crash":
        (settings.state / SESSION).unlink(missing_ok=True)
    elif kind == "freeze" and settings.shared:
        log.warning("drill %s: %s is cut off for %d ms", drill_id, settings.name, duration_ms)
        member.cut_off(duration_ms)
        return
    processes.bequeath(None)  # It shall be what it is called: nobody goes on from here.
    drill.perform(kind, duration_ms, drill_id)


def member_of(
    settings: Settings,
    company: Company,
    keeper: LeaseKeeper,
    on_promote: Callback,
    on_demote: Callback,
) -> aio.Member:
    identity = settings.member
    return company.member(
        identity.group,
        identity.id,
        address=identity.address,
        zone=identity.zone,
        region=identity.region,
        priority=identity.priority,
        nofailover=identity.nofailover,
        drillable=identity.drillable,
        capacity=1,  # One program serves one slot; more slots are for more members.
        on_promote=on_promote,
        on_demote=on_demote,
        witness=str(settings.socket),
        state_file=settings.state / SESSION,
        open_timeout_ms=JOIN_MS,
        keeper=keeper,
    )
