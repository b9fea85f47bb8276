"""Feature levels: the versions of the rules by which the nodes apply the log.

An older node ignores a field that it does not know, and stops at an unknown command or value. So
each of these declares the level that introduced it, and is not used while `State.feature_level` is
lower. docs/development/architecture.md has the steps for adding one.

No leader serves below `MIN_LEVEL`, so what a node proposes needs no check of a lower level. Those
remain for applying stored logs, which give another state without them.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import Field, field, fields, is_dataclass, replace
from types import MappingProxyType
from typing import Any, NamedTuple, TypeVar

T = TypeVar("T")

FEATURE_LEVEL = 14
"""The highest level that this version supports."""
MIN_LEVEL = 14
"""The level of the previous release. A node refuses a peer below it, so a leader records it without
waiting for absent nodes."""

ALWAYS = 0
"""For what every release has. The state has this level until it records another."""
MEMBERSHIP_LEVEL = 2
"""The cluster configuration is replicated. At level 1, the nodes are those in the file."""
RECORDED_LEVEL = 3
"""The lowest level that `RaiseLevel` can record. Nodes below it cannot decode that command."""
GRANT_RULES_LEVEL = 3
"""Apply checks capacities and handover targets, and records progress."""
LINEAGE_LEVEL = 3
"""A database's lineage is recorded, and whether its grant was forced."""
CONFIGURE_LEVEL = 4
"""A configuration file can be applied to a running cluster."""
FAILSAFE_LEVEL = 5
"""A group can be in failsafe mode."""
IDENTITY_LEVEL = 6
"""The cluster has a UID and ancestors, and members' host clocks are recorded."""
STOP_PROOF_LEVEL = 7
"""Proof of a successor's stop, or an operator, can end the wait for a former primary."""
SERVING_LEVEL = 8
"""Slots record whether their owner serves, and routers can register."""
LOCK_LEVEL = 8
"""Sessions and groups record whether they are those of locks."""
RESTART_LEVEL = 8
"""Groups can be restarted."""
RECEIPT_LEVEL = 9
"""The cluster issues receipts, and recovers from a rollback of all nodes."""
REPLACEMENT_LEVEL = 9
"""In failsafe mode, a new process can take the place of a successor that hung."""
LOCK_OPTIONS_LEVEL = 10
"""A lock can create a temporary group and have a minimum hold."""
FORCED_RESTART_LEVEL = 11
"""A restart can accept the loss of what the successor lacks."""
DOWNTIME_LEVEL = 12
"""Renewals have a time, and transitions account for outages of the nodes."""
COPY_LEVEL = 12
"""Receipts tell a copy of the cluster at other addresses from a rollback."""
CLAIM_LEVEL = 12
"""A session can be claimed under an alias, and keeps its terms."""
MANY_HOLDS_LEVEL = 12
"""Minimum holds have limits of their own."""
LOCK_LEASE_LEVEL = 13
"""A lock can choose its lease in a temporary group."""
VOUCHING_LEVEL = 14
"""Nodes vouch for heartbeats, and an expiry needs their consent."""

LaterValues = Mapping[int, Callable[[Any], bool]]
"""For each level that gave a field further values, the test for those values."""


class Since(NamedTuple):
    """The declaration of a stored field (in its metadata, as "since") or of a command."""

    level: int = ALWAYS
    label: str = ""
    """What messages call it, if not by its name."""
    values: LaterValues = MappingProxyType({})


COMMAND_LEVELS: dict[type, Since] = {}


def field_since(level: int, default: T, *, values: LaterValues | None = None) -> T:
    """Declares a field of a stored record. A later field stays out of the `repr`, because that of
    events enters the digest which nodes of different releases compare."""
    declaration = Since(level, values=values or {})
    return field(default=default, repr=level == ALWAYS, metadata={"since": declaration})


def command_since(level: int, label: str = "") -> Callable[[type[T]], type[T]]:
    """Declares a command."""

    def declare(command: type[T]) -> type[T]:
        COMMAND_LEVELS[command] = Since(level, label or command.__name__)
        return command

    return declare


def level_of(declared: Field[Any], value: object) -> tuple[int, str]:
    """The level that this value of a field needs, and what messages call it."""
    if "since" not in declared.metadata or value == declared.default:
        return ALWAYS, ""
    level, label, values = declared.metadata["since"]
    label = label or declared.name.removesuffix("_ms")
    later = [added for added, includes in values.items() if includes(value)]
    return (max(later), f"this value of {label}") if later else (level, label)


def required_level(*records: object) -> tuple[int, str]:
    """The highest level that these commands or records need, and the part that needs it."""
    return max((need for need in _needs(records) if need[0]), default=(ALWAYS, ""))


def _needs(part: object) -> Iterator[tuple[int, str]]:
    if isinstance(part, tuple):
        for item in part:
            yield from _needs(item)
    elif is_dataclass(part):
        if command := COMMAND_LEVELS.get(type(part)):
            yield command.level, command.label
        for declared in fields(part):
            value = getattr(part, declared.name)
            yield level_of(declared, value)
            yield from _needs(value)


def without_newer(record: T, level: int) -> T:
    """The record with the default in each of its own fields whose value needs a higher level."""
    if level >= FEATURE_LEVEL:
        return record
    assert is_dataclass(record) and not isinstance(record, type)  # noqa: PT018
    newer = [one for one in fields(record) if level_of(one, getattr(record, one.name))[0] > level]
    return replace(record, **{one.name: one.default for one in newer})
