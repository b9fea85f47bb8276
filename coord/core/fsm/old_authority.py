"""Judges what a lost cluster can have granted, from everything that a restore knows about it.

No source need be the latest, and the file may or may not have been applied. So each value is the
highest that any source allows.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from coord.core.identity import ClusterIdentity, merge_ancestors
from coord.core.ids import TERM_COUNTER_BITS, GroupName
from coord.core.leases import expiry_wait_ms
from coord.core.state import Failsafe, Group, GroupSpec, Settings, State


@dataclass(frozen=True, slots=True, kw_only=True)
class OldAuthority:
    """Waits are in ms from when the new cluster has a leader, and include the drift margin."""

    lease_ms: int
    """The longest lease that a session can have had."""
    drift_ppm: int
    quiet_ms: int
    """No slot may be granted before this."""
    failsafe_ms: Mapping[GroupName, int]
    """How long each group's old primary may continue in failsafe mode."""
    epoch: int
    """Every term that was granted has at most this restore epoch."""
    ancestors: tuple[str, ...]
    """The clusters that the new one replaces, newest first."""


def judge(
    backup: State,
    configured: Settings | None = None,
    groups: Iterable[tuple[GroupName, GroupSpec]] = (),
    old_data: Sequence[State] = (),
) -> OldAuthority:
    """`configured` and `groups` are from the new cluster's file. `old_data` are other states of the
    lost cluster, or of clusters that were restored from it before."""
    states = [backup, *(state for state in old_data if _adds_to(backup, state))]
    settings = [configured or backup.settings, *(state.settings for state in states)]
    sessions = [session for state in states for session in state.sessions.values()]
    lease_ms = max([*(one.lease_max_ms for one in settings), *(one.ttl_ms for one in sessions)])
    drift_ppm = max([*(one.drift_ppm for one in settings), *(one.drift_ppm for one in sessions)])

    in_file = {name: Group(name=name, spec=spec) for name, spec in groups}
    sources = list(in_file.values())
    for state in states:
        sources += (*state.groups.values(), *state.awaited.values())
    extra_hold_ms: dict[GroupName, int] = {}
    for group in sources:
        # A restored group applies the backup's hold by itself.
        kept = backup.groups.get(group.name)
        own_ms = kept.spec.hold_ms if kept and not kept.deleting else 0
        extra_hold_ms[group.name] = max(
            group.spec.hold_ms - own_ms, extra_hold_ms.get(group.name, 0)
        )
    failsafe_ms: dict[GroupName, int] = {}
    for group in sources:
        if wait_ms := _failsafe_wait_ms(group, drift_ppm, extra_hold_ms[group.name]):
            failsafe_ms[group.name] = max(wait_ms, failsafe_ms.get(group.name, 0))

    quiet_ms = expiry_wait_ms(lease_ms, drift_ppm) + max(extra_hold_ms.values(), default=0)
    quiet_ms = max(quiet_ms, *(state.quiet_ms for state in states))  # Of an earlier restore.
    for name in list(failsafe_ms):
        kept = backup.groups.get(name) or in_file.get(name)
        if kept and max(len(kept.slots), kept.spec.slots) > 1:
            # Only a group with one slot can wait by itself.
            quiet_ms = max(quiet_ms, failsafe_ms.pop(name))
    return OldAuthority(
        lease_ms=lease_ms,
        drift_ppm=drift_ppm,
        quiet_ms=quiet_ms,
        failsafe_ms=dict(sorted(failsafe_ms.items())),
        epoch=max(state.settings.epoch for state in states),
        ancestors=_ancestors([ClusterIdentity.of(state.settings) for state in states]),
    )


def _failsafe_wait_ms(group: Group, drift_ppm: int, hold_ms: int) -> int:
    record = group.failsafe or Failsafe()
    limit_ms = max(group.spec.failsafe_ms, record.limit_ms)
    waits = [expiry_wait_ms(limit_ms, drift_ppm) + hold_ms] if limit_ms else []
    if record.former_term:
        # No grant has the counter 0. That is an earlier restore's wait, which includes the hold.
        granted = record.former_term % (1 << TERM_COUNTER_BITS)
        waits.append(record.former_wait_ms + (hold_ms if granted else 0))
    return max(waits, default=0)


def _adds_to(backup: State, state: State) -> bool:
    """False for a node that never joined a cluster, and for an earlier state of the backup's."""
    old, saved = ClusterIdentity.of(state.settings), ClusterIdentity.of(backup.settings)
    same_log = old.matches(saved) and old.epoch == saved.epoch
    return bool(old) and not (same_log and state.applied <= backup.applied)


def _ancestors(clusters: Sequence[ClusterIdentity]) -> tuple[str, ...]:
    """The first cluster, and those related to it. Members of any other must not follow."""
    saved = clusters[0]
    related = [
        one
        for one in clusters
        if one.continues(saved) or saved.continues(one) or one.is_later_sibling_of(saved)
    ]
    related.sort(key=lambda one: (-one.epoch, str(one)))
    return merge_ancestors(tuple(map(str, related)), *(one.ancestors for one in related))
