"""The state that an agent keeps in a member's guardian, so that the next agent can take over."""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

from coord.agent.failsafe import FailsafeState
from coord.agent.member.pending_settings import PendingSettings
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.supervisor.machine import Supervisor
from coord.agent.supervisor.state import SupervisorHandoff
from coord.agent.virtual_ip.plan import AddressPlan
from coord.client.lease.handoff import SessionHandoff
from coord.core.replication import Replication, ReplicationState
from coord.system.timeouts import scaled


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentHandoff:
    """The field names are JSON keys that agents of different releases exchange in both directions.

    A field that is None has no key, and unknown keys are ignored.
    """

    agent: int | None = None
    """The agent's pid, with which the guardian kills a hung agent. The guardian removes it when the
    agent disconnects."""
    session: SessionHandoff
    program: SupervisorHandoff
    settings: dict[str, Any] | None = None
    """See `PendingSettings.to_json`."""
    failsafe: dict[str, Any] | None = None
    """See `FailsafeState.to_json`. Only in failsafe mode."""
    replication: ReplicationState | None = None
    """Only for a database."""
    pause: dict[str, str] | None = None
    """See `CheckResults.tolerated`. Only while the group is paused."""
    virtual_ip: dict[str, Any] | None = None
    """See `AddressPlan.to_json`."""
    restart: dict[str, Any] | None = None
    """See `RollingRestart.to_json`. Only during the member's step of a rolling restart."""
    timeout_factor: float | None = None
    """See `timeouts`. Only if it is not 1. In failsafe mode, no node may be there to repeat it."""
    unknown_promotion: bool = False
    """`RunAttempt.unknown_promotion`, stored only if true. It is not in `program`, where 0.7.0
    rejects unknown keys."""

    def to_json(self) -> dict[str, Any]:
        fields = {
            "agent": self.agent,
            "session": self.session.to_json(),
            "program": self.program.to_json(),
            "settings": self.settings,
            "failsafe": self.failsafe,
            "replication": None if self.replication is None else int(self.replication),
            "pause": self.pause,
            "virtual_ip": self.virtual_ip,
            "restart": self.restart,
            "timeout_factor": self.timeout_factor,
            "unknown_promotion": self.unknown_promotion or None,
        }
        return {key: value for key, value in fields.items() if value is not None}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        replication = fields.get("replication")  # A later release may know more states.
        return cls(
            agent=fields.get("agent"),
            session=SessionHandoff.from_json(fields["session"]),
            program=SupervisorHandoff.from_json(fields["program"]),
            settings=fields.get("settings"),
            failsafe=fields.get("failsafe"),
            replication=next((one for one in ReplicationState if one == replication), None),
            pause=fields.get("pause"),
            virtual_ip=fields.get("virtual_ip"),
            restart=fields.get("restart"),
            timeout_factor=fields.get("timeout_factor"),
            unknown_promotion=fields.get("unknown_promotion", False),
        )


class HandoffWriter:
    """Collects the `AgentHandoff` from its parts, and sends it to the guardian when it changes."""

    def __init__(
        self,
        processes: GuardianClient,
        stored: dict[str, Any] | None,
        *,
        supervisor: Supervisor,
        pending: PendingSettings,
        failsafe: FailsafeState,
        addresses: AddressPlan,
        replication: Callable[[], Replication | None],
        restart: Callable[[], dict[str, Any] | None],
    ) -> None:
        """`stored` is what the guardian holds now."""
        self._processes = processes
        self._stored = stored
        self._supervisor = supervisor
        self._pending = pending
        self._failsafe = failsafe
        self._addresses = addresses
        self._replication = replication
        self._restart = restart
        self._session: SessionHandoff | None = None
        self._saved: AgentHandoff | None = None
        """What `save` last turned into `_stored`. Comparing it is much cheaper than that."""

    def set_session(self, session: SessionHandoff | None) -> None:
        """None: the session must not be handed over now."""
        self._session = session
        if session is not None:
            self._pending.set_session(session.session)
        self.save()

    def save(self) -> None:
        session, program, state = self._session, self._supervisor.handoff(), None
        if session is not None and program is not None:
            if program.working is None:
                # The supervisor has yet to learn of any term, so the guardian has no lease for it.
                # Nothing has worked under it, and the next agent accepts it from the nodes.
                session = replace(session, terms=(), unconfirmed=())
            replication = self._replication()
            state = AgentHandoff(
                agent=os.getpid(),
                session=session,
                program=program,
                settings=self._pending.to_json(),
                failsafe=self._failsafe.to_json() if self._failsafe.enabled else None,
                replication=replication.state if replication else None,
                pause=self._supervisor.checks.tolerated() if self._supervisor.paused else None,
                virtual_ip=self._addresses.to_json(promoted=program.working is not None),
                restart=self._restart(),
                timeout_factor=scaled(1) if scaled(1) > 1 else None,
                unknown_promotion=self._supervisor.unknown_promotion,
            )
        if state is not None and state == self._saved:
            return
        self._saved, fields = state, state.to_json() if state else None
        if fields != self._stored:
            self._stored = fields
            self._processes.set_handoff(fields)
