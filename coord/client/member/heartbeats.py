"""Fills a member's heartbeats with its health, its progress and whether it serves."""

from dataclasses import dataclass

from coord.api.v1 import member_pb2
from coord.client.interruptions.pauses import PauseMonitor
from coord.client.interruptions.stalls import StallMonitor
from coord.client.lease.actions import SendHeartbeat
from coord.client.lease.tracker import LeaseTracker
from coord.client.member.backoff import PromotionBackoff
from coord.client.member.diagnostics import DiagnosticsSender
from coord.client.member.serving import ServingReporter
from coord.client.records import HEALTH
from coord.interfaces import Clock
from coord.wire.restarts import encode_status


@dataclass(eq=False)
class HeartbeatBuilder:
    """Builds the heartbeats of one runner. It sends nothing."""

    tracker: LeaseTracker
    clock: Clock
    serving: ServingReporter
    backoff: PromotionBackoff
    stalls: StallMonitor
    pauses: PauseMonitor

    def __post_init__(self) -> None:
        self._report = member_pb2.Beat()
        self.diagnostics = DiagnosticsSender()

    def set_report(self, report: member_pb2.Beat) -> None:
        """Sets the health, detail and progress that each heartbeat carries."""
        self._report = report
        self.tracker.serving.report_failed(report.health == HEALTH["failed"])

    def build(self, action: SendHeartbeat, *, owned: int) -> member_pb2.Beat:
        message = member_pb2.Beat()
        message.CopyFrom(self._report)
        self.backoff.adjust_health(self.clock.member_ms(), message, owned=owned)
        self.stalls.adjust_health(self.clock.member_ms(), message, owned=owned)
        message.session_id = action.session
        message.sequence = action.sequence
        message.taken.extend(member_pb2.SlotTerm(slot=s, term=t) for s, t in action.taken)
        message.not_serving = self.serving.why_not(message.detail)
        message.detail = self.serving.qualify(message.detail)
        self.diagnostics.set_warning(self.pauses.check_clock())
        self.diagnostics.add_to(message)
        if (status := encode_status(self.tracker.notices.restart_status)) is not None:
            message.restart.CopyFrom(member_pb2.RestartStatus(**status))
        return message

    def while_blocked(self) -> member_pb2.Beat:
        """For the thread that renews the lease while the event loop is blocked."""
        message = member_pb2.Beat()
        message.CopyFrom(self._report)
        message.not_serving = self.serving.why_not(message.detail)
        return message
