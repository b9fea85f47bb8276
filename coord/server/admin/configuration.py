"""The rpcs behind `coordctl config diff` and `config apply`, and the related status warnings."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from coord.api.v1 import admin_pb2
from coord.config.diff import ClusterConfig
from coord.config.load import DRIFT_MAX_PPM, LEASE_DEFAULT_MIN_MS
from coord.config.timing import DRIFT_MIN_PPM
from coord.core.commands import Configure, ConfiguredGroup
from coord.core.fsm.admin import spec_from_file
from coord.core.fsm.configure import longest_lease
from coord.core.spec import LEASE_MIN_MS, LONGEST_MS
from coord.core.state import Settings
from coord.core.warnings import ClusterCode, StatusWarning
from coord.errors import Conflict, InvalidArgument
from coord.node.interface import Coordinator
from coord.server.admin.node_status import SILENT_MS
from coord.server.admin.submit import CommandSubmitter
from coord.server.admin.successors import SuccessorCheck
from coord.server.node_list import recent_reports
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.server.rpc.steps import in_steps
from coord.store.v1 import peer_pb2
from coord.system.timeouts import scaled
from coord.wire.api import check_name, duration_to_proto
from coord.wire.configuration import (
    group_from_proto,
    group_to_proto,
    settings_from_proto,
    settings_to_proto,
)

REPORTS_TIMEOUT_MS: Final = 2_000
POLL_S: Final = 0.05


class ConfigurationHandlers:
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        submitter: CommandSubmitter,
        slots_max: int,
    ) -> None:
        """`slots_max` limits the total over all groups."""
        self._coordinator = coordinator
        self._headers = headers
        self._submitter = submitter
        self._slots_max = slots_max

    async def GetConfig(
        self, request: admin_pb2.GetConfigRequest, call: AdminCall
    ) -> admin_pb2.GetConfigResponse:
        await self._coordinator.read_barrier()
        cluster = cluster_config(self._coordinator, with_leases=True)
        running = {report.node: report.settings for report in _live_reports(self._coordinator)}
        response = admin_pb2.GetConfigResponse(
            header=self._headers.now(),
            settings=settings_to_proto(cluster.settings),
            deleting=cluster.deleting,
            nodes=[
                admin_pb2.NodeSettings(name=name, values=running.get(name))
                for name in cluster.nodes
            ],
            longest_lease=duration_to_proto(cluster.longest_lease_ms),
            longest_lease_member=cluster.longest_lease_member,
        )
        async for group in in_steps(cluster.groups.values()):
            response.groups.append(group_to_proto(group))
        return response

    async def ApplyConfig(
        self, request: admin_pb2.ApplyConfigRequest, call: AdminCall
    ) -> admin_pb2.ApplyConfigResponse:
        command = Configure(
            settings=settings_from_proto(request.settings),
            previous=settings_from_proto(request.previous),
            groups=tuple(map(group_from_proto, request.groups)),
            **self._submitter.common_fields("configure", request, call),
        )
        _check_settings(command.settings, self._coordinator.state.settings)
        self._check_groups(command.groups)
        state = await self._submitter.submit(command, call, dry_run=request.dry_run)
        check = SuccessorCheck(self._coordinator, call)
        async with asyncio.TaskGroup() as waits:
            if not request.dry_run:
                waits.create_task(self._wait_for_reports(state.applied, call))
            names = [group.name for group in command.groups]
            warnings = await check.after_settings(state, names, dry_run=request.dry_run)
        return admin_pb2.ApplyConfigResponse(
            header=self._headers.now(), successor_warnings=warnings
        )

    def _check_groups(self, groups: tuple[ConfiguredGroup, ...]) -> None:
        for group in groups:
            check_name("group", group.name)
        before = {name: len(group.slots) for name, group in self._coordinator.state.groups.items()}
        total = sum((before | {group.name: group.spec.slots for group in groups}).values())
        if total > max(self._slots_max, sum(before.values())):
            raise Conflict(
                f"the cluster would have {total} slots and holds at most {self._slots_max}; "
                f"request fewer, or shrink or delete another group"
            )

    async def _wait_for_reports(self, index: int, call: AdminCall) -> None:
        """Waits briefly until the nodes have compared their files again, so that a status request
        after this call has no outdated warning."""
        with suppress(TimeoutError):
            async with asyncio.timeout(min(REPORTS_TIMEOUT_MS, call.timeout_ms // 2) / 1000):
                while any(  # noqa: ASYNC110 -- reports raise no event
                    report.config_warnings and report.applied_index < index
                    for report in _live_reports(self._coordinator)
                ):
                    await asyncio.sleep(POLL_S)


def _check_settings(new: Settings, current: Settings) -> None:
    """Repeats the file's checks, for callers other than coordctl. Raises InvalidArgument."""
    if new.cluster_id != current.cluster_id:
        raise InvalidArgument(f"this cluster has the id '{current.cluster_id}'", field="id")
    check_name("cluster", new.cluster_name)
    for name, value, least, most, unit in (
        ("lease_max", new.lease_max_ms, LEASE_MIN_MS, LONGEST_MS, "ms"),
        ("lease_default", new.lease_default_ms, LEASE_DEFAULT_MIN_MS, new.lease_max_ms, "ms"),
        ("max_clock_drift_ppm", new.drift_ppm, DRIFT_MIN_PPM, DRIFT_MAX_PPM, "ppm"),
    ):
        if not least <= value <= most:
            raise InvalidArgument(
                f"{name} must be {least} to {most} {unit}, not {value}", field=name
            )


def cluster_config(coordinator: Coordinator, *, with_leases: bool) -> ClusterConfig:
    """What is in effect according to this node's state. `with_leases` reads every session."""
    state = coordinator.state
    known = set(state.groups_from_file)
    longest = longest_lease(state) if with_leases else None
    return ClusterConfig(
        settings=state.settings,
        groups={
            name: ConfiguredGroup(
                name=name,
                spec=group.spec,
                from_file=spec_from_file(group, known),
                generation=group.generation,
            )
            for name, group in state.permanent_groups().items()
        },
        deleting=[name for name, group in state.groups.items() if group.deleting],
        nodes=[node.name for node in coordinator.roster.nodes],
        longest_lease_ms=longest.ttl_ms if longest else 0,
        longest_lease_member=f"{longest.group}/{longest.member}" if longest else "",
    )


def config_warnings(coordinator: Coordinator) -> Iterator[StatusWarning]:
    """The differences that the nodes have found in their files, each once."""
    nodes: dict[str, list[str]] = {}
    for report in sorted(_live_reports(coordinator), key=lambda report: report.node):
        for warning in report.config_warnings:
            nodes.setdefault(warning, []).append(report.node)
    for text, names in nodes.items():
        yield ClusterCode.CONFIG_NOT_IN_EFFECT(
            f"the configuration of {', '.join(names)} is not in effect",
            message=f"configuration of {', '.join(names)}: {text}",
            node="" if names[1:] else names[0],
        )


def _live_reports(coordinator: Coordinator) -> list[peer_pb2.NodeReport]:
    live = {coordinator.name, *recent_reports(coordinator, scaled(SILENT_MS))}
    return [report for report in coordinator.nodes() if report.node in live]
