"""The rpc that requests a rolling restart. It is a scheduled operation, even if it starts now."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

from dataclasses import replace

from coord.api.v1 import admin_pb2
from coord.core.commands import PutAppointment
from coord.core.fsm.restarts import why_excluded
from coord.core.ids import GroupName, MemberId, WallMs
from coord.core.restarts import Restart, RestartOptions, RestartStep
from coord.core.schedule import Appointment, ScheduledAction
from coord.errors import Conflict
from coord.node.interface import Coordinator
from coord.server.admin.restart_plan import GroupSurvey
from coord.server.admin.restart_runner import check_consent, check_health
from coord.server.admin.scheduler import Scheduler
from coord.server.admin.submit import CommandSubmitter
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.wire.api import duration_from_proto
from coord.wire.restarts import restart_to_proto
from coord.wire.schedule import appointment_to_proto


class Restarts:
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        submitter: CommandSubmitter,
        scheduler: Scheduler,
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._submitter = submitter
        self._scheduler = scheduler

    async def RestartGroup(
        self, request: admin_pb2.RestartGroupRequest, call: AdminCall
    ) -> admin_pb2.RestartGroupResponse:
        common = self._submitter.common_fields("restart", request, call)
        actor, now_ms = common.pop("actor"), common["at_ms"]
        due_ms = request.at.ToMilliseconds() if request.HasField("at") else now_ms
        if request.HasField("delay"):
            due_ms = now_ms + duration_from_proto(request.delay)
        operation = Appointment(
            group=GroupName(request.group),
            act=ScheduledAction.RESTART,
            reason=request.reason,
            actor=actor,
            due_ms=WallMs(due_ms),
            restart=RestartOptions(
                members=tuple(map(MemberId, request.members)),
                pending=request.pending,
                allow_downtime=request.allow_downtime,
                force=request.force,
                immediate=not (request.HasField("at") or request.HasField("delay")),
            ),
        )
        repeated = common["request_id"] in self._coordinator.state.requests
        steps = () if repeated and not request.dry_run else self._plan(operation, request.dry_run)
        command = PutAppointment(appointment=operation, **common)
        state = await self._submitter.submit(command, call, dry_run=request.dry_run)
        if not request.dry_run:
            operation = replace(operation, id=str(state.requests[command.request_id].index))
            self._scheduler.start_due()
        plan = Restart(id=operation.id, steps=steps)
        return admin_pb2.RestartGroupResponse(
            header=self._headers.now(),
            appointment=appointment_to_proto(operation, now_ms),
            steps=restart_to_proto(operation.group, plan).steps,
        )

    def _plan(self, operation: Appointment, dry_run: bool) -> tuple[RestartStep, ...]:
        """What a restart would do now. The steps are planned again when it begins."""
        assert operation.restart is not None
        survey = GroupSurvey(self._coordinator, operation.group)
        if reason := why_excluded(self._coordinator.state, operation):
            raise Conflict(reason, group=operation.group)
        steps = survey.plan(operation.restart)
        if operation.restart.immediate:
            check_health(survey, steps)
        if not dry_run:
            check_consent(steps, operation.restart)
        return steps
