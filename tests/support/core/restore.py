"""The states that a restore reads, and a cluster that starts from the result."""

from dataclasses import replace

from coord.core.state import Failsafe, Group, GroupSpec, Settings, State
from coord.wire.states import decode_state, encode_state
from tests.support.core.harness import Harness

SETTINGS = Settings(cluster_id="c", cluster_uid="u", lease_default_ms=1000, lease_max_ms=1000)


def state(applied, *groups, **settings):
    return State(
        settings=replace(SETTINGS, **settings),
        applied=applied,
        groups={group.name: group for group in groups},
        members={group.name: {} for group in groups},
    )


def payments(**spec):
    record = Failsafe(limit_ms=spec["failsafe_ms"]) if "failsafe_ms" in spec else None
    return Group(name="payments", spec=GroupSpec(**spec), failsafe=record)


def started(initial):
    cluster = Harness()
    cluster.state, cluster.index = decode_state(encode_state(initial)), initial.applied
    cluster.restart_planner()
    cluster.advance_ms(0)
    return cluster
