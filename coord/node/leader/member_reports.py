"""What one leadership knows about sessions beyond the replicated state.

None of it is in the log. Members, probes and switchovers repeat their input, so a new leader soon
knows the same.
"""

from coord.api.v1 import types_pb2
from coord.core.ids import (
    Handle,
    MonoMs,
)
from coord.core.leases import LeaseClock
from coord.core.planning.ranking import NO_REPORT, ProbeResult, Report
from coord.core.planning.router_reports import RouterReports
from coord.core.planning.view import Succession
from coord.core.state import State
from coord.node.interface import SessionFacts
from coord.node.leader.usability import any_successor_is_complete, why_unusable
from coord.store.v1 import peer_pb2
from coord.wire.diagnostics import find_obstacle, name_group

TARGET_MS = 3000
"""How long a standby stays a switchover's target after the switchover last waited for it."""


class MemberReports:
    """A session's entries last until it ends. Times are on the lease clock."""

    def __init__(self) -> None:
        self.sequences: dict[Handle, int] = {}
        """The sequence number of each session's newest report. Reports can arrive out of order
        through different nodes. The health of a session without an entry is unknown."""
        self.reports: dict[Handle, Report] = {}
        """The newest report of each session that has ever sent one that was not empty."""
        self.probes: dict[Handle, ProbeResult] = {}
        """The latest result of probing each member's address. It is shown, but decides nothing."""
        self.opened_ms: dict[Handle, MonoMs] = {}
        """When each session opened, if the leader was active and the group has `start_grace`."""
        self._diagnostics: dict[Handle, tuple[int, types_pb2.Diagnostics]] = {}
        """The newest diagnostics, with a sequence number of their own, since most reports have
        none."""
        self._target_until_ms: dict[Handle, int] = {}
        """Until when each standby is shown as a switchover's target, so that its primary makes it
        promotable. An entry stays after that time."""

    def forget(self, session: Handle) -> None:
        self.sequences.pop(session, None)
        self.reports.pop(session, None)
        self.probes.pop(session, None)
        self.opened_ms.pop(session, None)
        self._diagnostics.pop(session, None)
        self._target_until_ms.pop(session, None)

    def record_diagnostics(
        self, handle: Handle, group: str, message: peer_pb2.Report | peer_pb2.BeatBySessionId
    ) -> None:
        known = self._diagnostics.get(handle)
        if message.HasField("diagnostics") and (known is None or known[0] <= message.sequence):
            diagnostics = types_pb2.Diagnostics.FromString(message.diagnostics)
            name_group(diagnostics, group)
            self._diagnostics[handle] = (message.sequence, diagnostics)

    def succession(
        self, state: State, routers: RouterReports | None, leases: LeaseClock, session: Handle
    ) -> Succession:
        _, found = self._diagnostics.get(session, (0, types_pb2.Diagnostics()))
        unusable, avoidable = "", False
        if (standby := state.sessions.get(session)) and (group := state.groups[standby.group]).data:
            sessions = (s for s in state.sessions_in(group.name) if s.handle in self._diagnostics)
            of_all: dict[str, types_pb2.Diagnostics] = {
                one.member: self._diagnostics[one.handle][1] for one in sessions
            }
            of_routers = routers.known(group) if routers else {}
            unusable = why_unusable(state, standby, of_all, of_routers, leases)
            avoidable = bool(unusable) and any_successor_is_complete(of_all)
        return Succession(
            found.resources,
            found.failover_quorum,
            found.examined or bool(found.settings),
            find_obstacle(found) or unusable,
            unusable,
            avoidable,
        )

    def await_promotable(self, session: Handle, now_ms: MonoMs) -> None:
        self._target_until_ms[session] = now_ms + TARGET_MS

    def facts(self, session: Handle, leases: LeaseClock) -> SessionFacts | None:
        """A live session's report and lease times."""
        silent_ms = leases.silent_ms(session)
        if silent_ms < 0:
            return None
        probe = self.probes.get(session)
        return SessionFacts(
            report=self.reports.get(session, NO_REPORT),
            silent_ms=silent_ms,
            lease_left_ms=leases.left_ms(session),
            probe=probe.detail if probe else "",
            diagnostics=self._diagnostics[session][1] if session in self._diagnostics else None,
            switchover_target=session in self._target_until_ms
            and leases.now_ms < self._target_until_ms[session],
        )
