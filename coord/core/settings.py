"""The cluster-wide settings, and the check of a group's settings against them.

Clients and `coordctl` import this, so it does not import the state, which is slow to load.
"""

from dataclasses import dataclass
from typing import NamedTuple

from coord.core import levels
from coord.core.levels import field_since
from coord.core.spec import GROUP_SETTINGS, LEASE_MIN_MS, PROBES, SLOTS_MAX, GroupSpec, SettingKind

AUDIT_KEPT = 2000


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Cluster-wide settings that all nodes must agree on. Times are in ms."""

    cluster_id: str = ""
    cluster_name: str = ""
    epoch: int = 0
    """Restore epoch: the high bits of every term."""
    lease_default_ms: int = 3000
    lease_max_ms: int = 60_000
    drift_ppm: int = 10_000
    """How much clock rates may differ, in parts per million (10_000 = 1 %)."""
    cluster_uid: str = field_since(levels.IDENTITY_LEVEL, "")
    """A random value that tells clusters with the same ID apart."""
    ancestors: tuple[str, ...] = field_since(levels.IDENTITY_LEVEL, ())
    """The identities of the clusters that this one was restored from, newest first (see
    `coord.core.identity`)."""


class SpecProblem(NamedTuple):
    key: str
    """The name of the setting to change, as in `GROUP_SETTINGS`."""
    message: str
    """May be stored in the replicated state, so it cannot be reworded."""


def validate_spec(spec: GroupSpec, settings: Settings) -> list[SpecProblem]:
    """Returns every problem with the spec. An empty list means that it is valid."""
    lease_ms = spec.lease_ms or settings.lease_default_ms
    checks = [
        (
            "slots",
            1 <= spec.slots <= SLOTS_MAX,
            f"slots must be 1 to {SLOTS_MAX}, not {spec.slots}",
        ),
        (
            "lease",
            (not spec.lease_ms or lease_ms >= LEASE_MIN_MS) and lease_ms <= settings.lease_max_ms,
            f"lease must be {LEASE_MIN_MS} ms to {settings.lease_max_ms} ms, not {lease_ms} ms",
        ),
        (
            "objective",
            not 0 < spec.objective_ms < lease_ms,
            f"an objective of {spec.objective_ms} ms cannot be met with a lease of {lease_ms} ms: "
            f"a crashed primary's lease has to run out first",
        ),
        (
            "failsafe",
            not spec.failsafe_ms or spec.slots == 1,
            f"failsafe needs a group with one slot, not {spec.slots}",
        ),
        (
            "failsafe",
            not 0 < spec.failsafe_ms <= lease_ms,
            f"failsafe must be longer than the lease of {lease_ms} ms, not {spec.failsafe_ms} ms",
        ),
        ("release_timeout", spec.release_timeout_ms > 0, "release_timeout must be above 0"),
        (
            "probe",
            PROBES.fullmatch(spec.probe) is not None,
            f'probe must be "ping", "tcp", "grpc" or "http:/PATH", not {spec.probe[:60]!r}',
        ),
    ]
    problems = [SpecProblem(key, message) for key, valid, message in checks if not valid]
    for setting in GROUP_SETTINGS:
        numeric = setting.kind in (SettingKind.INTEGER, SettingKind.DURATION)
        if not numeric or setting.name in ("slots", "lease", "release_timeout"):  # Checked above.
            continue
        value = getattr(spec, setting.attribute)
        if value < setting.minimum and value != setting.default:
            message = (
                f"{setting.name} must be at least {setting.minimum}, not {value}"
                if setting.minimum
                else f"{setting.attribute} must not be negative"
            )
            problems.append(SpecProblem(setting.name, message))
    return problems


def join_problems(problems: list[SpecProblem]) -> str:
    return "; ".join(problem.message for problem in problems)
