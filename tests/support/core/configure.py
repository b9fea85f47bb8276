"""Builds the commands that change the settings of a running cluster."""

from dataclasses import replace

from coord.core.commands import Configure, ConfiguredGroup
from coord.core.state import GroupSpec


def command(cluster, groups=(), **changes):
    previous = cluster.state.settings
    return Configure(
        request_id=f"configure {cluster.index}",
        settings=replace(previous, **changes),
        previous=previous,
        groups=tuple(groups),
        actor="anna",
    )


def group(name, generation=0, **fields):
    spec = GroupSpec(**fields)
    return ConfiguredGroup(name=name, spec=spec, from_file=spec, generation=generation)
