"""Converts the cluster's settings and configured groups to and from the public API."""

from coord.api.v1 import admin_pb2
from coord.core.commands import ConfiguredGroup
from coord.core.ids import GroupName
from coord.core.state import Settings
from coord.wire.api import duration_from_proto, duration_to_proto, spec_from_proto, spec_to_proto


def settings_to_proto(settings: Settings) -> admin_pb2.ClusterSettings:
    return admin_pb2.ClusterSettings(
        id=settings.cluster_id,
        name=settings.cluster_name,
        lease_default=duration_to_proto(settings.lease_default_ms),
        lease_max=duration_to_proto(settings.lease_max_ms),
        max_clock_drift_ppm=settings.drift_ppm,
    )


def settings_from_proto(message: admin_pb2.ClusterSettings) -> Settings:
    return Settings(
        cluster_id=message.id,
        cluster_name=message.name,
        lease_default_ms=duration_from_proto(message.lease_default),
        lease_max_ms=duration_from_proto(message.lease_max),
        drift_ppm=message.max_clock_drift_ppm,
    )


def group_to_proto(group: ConfiguredGroup) -> admin_pb2.GroupConfig:
    return admin_pb2.GroupConfig(
        name=group.name,
        spec=spec_to_proto(group.spec),
        from_file=spec_to_proto(group.from_file),
        generation=group.generation,
    )


def group_from_proto(message: admin_pb2.GroupConfig) -> ConfiguredGroup:
    return ConfiguredGroup(
        name=GroupName(message.name),
        spec=spec_from_proto(message.spec),
        from_file=spec_from_proto(message.from_file),
        generation=message.generation,
    )
