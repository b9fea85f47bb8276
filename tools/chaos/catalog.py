"""All faults by name, and the selection of those that a run injects."""

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from tools.chaos import minority_faults
from tools.chaos.agent_faults import AGENT_FAULTS, NEED_CGROUPS, NEED_DISKS, PROGRAM_FAULTS
from tools.chaos.databases import shortages
from tools.chaos.failsafe_faults import FAILSAFE_FAULTS
from tools.chaos.faults import CLOCK_FAULTS, DISK_FAULTS, MEMBER_FAULTS, NODE_FAULTS
from tools.chaos.minority_faults import MINORITY_FAULTS, STORAGE_FAULTS

AnyFault = Any
"""A `FailsafeFault` for the target "failsafe", a `Shortage` for "databases", and otherwise a
`Fault`."""
TARGETS: dict[str, Mapping[str, AnyFault]] = {
    "nodes": NODE_FAULTS,
    "minority": MINORITY_FAULTS,
    "storage": STORAGE_FAULTS,
    "members": MEMBER_FAULTS,
    "programs": PROGRAM_FAULTS,
    "agents": AGENT_FAULTS,
    "failsafe": FAILSAFE_FAULTS,
    "databases": shortages.DATABASE_FAULTS,
}
REQUIREMENTS = {
    "disks": {*DISK_FAULTS, *NEED_DISKS, *minority_faults.NEED_DISKS},
    "clocks": set(CLOCK_FAULTS),
    "process limits": {
        *NEED_CGROUPS,
        *shortages.NEED_CGROUPS,
        "without threads",
        "program leaks threads",
    },
    "agents": {*AGENT_FAULTS, *PROGRAM_FAULTS, *shortages.DATABASE_FAULTS},
    "databases": set(shortages.DATABASE_FAULTS),
}
"""The faults that are impossible without each optional part of the testbed."""


def select(
    only: Sequence[str], skip: Sequence[str], missing: Sequence[str] = ()
) -> dict[str, dict[str, AnyFault]]:
    """Return the selected faults by target and name.

    A pattern is a target, a key of REQUIREMENTS, or a name with optional wildcards. Raises
    ValueError if a pattern matches nothing or no fault remains.
    """
    wanted = _matching(only or ["*"]) - _matching(skip)
    impossible = {name for part in missing for name in REQUIREMENTS[part]}
    selected = {
        target: {
            name: fault
            for name, fault in faults.items()
            if (target, name) in wanted and name not in impossible
        }
        for target, faults in TARGETS.items()
    }
    if not any(selected.values()):
        without = f" in a run without {' and '.join(missing)}" if missing else ""
        raise ValueError(f"no fault is left to inject{without}; change --only or --skip")
    return selected


def _matching(patterns: Sequence[str]) -> set[tuple[str, str]]:
    found: set[tuple[str, str]] = set()
    for pattern in patterns:
        matches = {
            (target, name)
            for target, faults in TARGETS.items()
            for name in faults
            if pattern == target
            or (pattern not in TARGETS and name in REQUIREMENTS.get(pattern, ()))
            or fnmatchcase(name, pattern)
        }
        if not matches:
            raise ValueError(f'no fault matches "{pattern}"; --list shows the names')
        found |= matches
    return found
