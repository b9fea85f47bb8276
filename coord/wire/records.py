"""Frozen records <-> the messages of the same name in coord.store.v1, by a table of type hints.

Every field is written from the record and read back into it, so a record's own default (a group has
1 slot) never meets protobuf's (0): what was 0 stays 0, what was 1 stays 1.
"""

import types
from collections.abc import Callable
from dataclasses import fields, is_dataclass, make_dataclass
from enum import IntEnum
from functools import cache
from operator import attrgetter
from sys import intern
from typing import Any, Generic, TypeVar, Union, cast, get_args, get_origin, get_type_hints

from google.protobuf.message import Message

from coord.store.v1 import command_pb2, record_pb2

Record = TypeVar("Record")
Turn = Callable[[Any], Any]
"""How one field's value is turned into the other side's."""
SHARED = frozenset({"group", "member", "new", "old", "reason", "region", "zone"})
"""Texts that many records have in common: each is kept once in memory."""


class Codec(Generic[Record]):
    """Turns records of one class into a message's fields, and messages into records."""

    def __init__(self, kind: type[Record]) -> None:
        self.kind = kind
        self.message = message_of(kind)
        self.names = tuple(field.name for field in fields(cast(Any, kind)))
        missing = set(self.names) - set(self.message.DESCRIPTOR.fields_by_name)
        if missing:
            raise TypeError(f"proto/coord/store/v1: {kind.__name__} lacks {sorted(missing)}")
        if hasattr(kind, "__post_init__"):
            raise TypeError(f"{kind.__name__}: record_of would pass over its __post_init__")
        # One call reads all fields at once, in C: states have a hundred thousand sessions.
        self._read = attrgetter(*self.names) if len(self.names) > 1 else self._read_one
        hints = get_type_hints(kind)
        turns = [_turns(hints[name]) for name in self.names]
        self._out = [(name, out) for name, (out, _) in zip(self.names, turns, strict=True) if out]
        self._in = [(place, back) for place, (_, back) in enumerate(turns) if back]
        self._in += [(place, intern) for place, name in enumerate(self.names) if name in SHARED]
        self._records = [name for name in self.names if _is_record(_plain(hints[name]))]
        self._optional = [
            (place, name)
            for place, name in enumerate(self.names)
            if _optional_record(hints[name]) is not None
        ]
        # A frozen record's own constructor takes three times as long as that of a twin which is
        # not, and a node that starts from a large snapshot makes hundreds of thousands of them.
        self._twin: Any = make_dataclass(kind.__name__, self.names, slots=True)

    def _read_one(self, source: object) -> tuple[Any, ...]:
        return (getattr(source, self.names[0]),)

    def fields_of(self, record: Record) -> dict[str, Any]:
        """The record as arguments for its message's constructor, without those that are what it
        would have by itself: most are, and each costs."""
        values = {
            name: value for name, value in zip(self.names, self._read(record), strict=True) if value
        }
        for name, out in self._out:
            if name in values:
                values[name] = out(values[name])
        return values

    def record_of(self, message: Message) -> Record:
        """Raises ValueError (or KeyError, for an unknown enum number) where a part is missing."""
        for name in self._records:
            if not message.HasField(name):
                raise ValueError(f"{self.kind.__name__} without {name}")
        values = list(self._read(message))
        for place, name in self._optional:
            if not message.HasField(name):
                values[place] = None
        for place, back in self._in:
            values[place] = back(values[place])
        record = self._twin(*values)
        record.__class__ = self.kind
        return cast(Record, record)


@cache
def codec(kind: type[Record]) -> Codec[Record]:
    return Codec(kind)


def message_of(kind: type) -> type[Message]:
    """The message that is named like the record."""
    found = getattr(command_pb2, kind.__name__, None) or getattr(record_pb2, kind.__name__)
    return cast(type[Message], found)


def _turns(hint: Any) -> tuple[Turn | None, Turn | None]:
    """How a field of this type goes out and comes back; None: as it is."""
    hint = _plain(hint)
    inner = _optional_record(hint)
    if inner is not None:
        part = codec(inner)
        return _unless_none(part.fields_of), _unless_none(part.record_of)
    if _is_record(hint):
        return codec(hint).fields_of, codec(hint).record_of
    if get_origin(hint) is tuple:
        return _tuple_turns(_plain(get_args(hint)[0]))
    if issubclass(hint, IntEnum):
        return None, {member.value: member for member in hint}.__getitem__
    if hint in (int, str, bytes, bool):
        return None, None
    raise TypeError(f"no rule for a field of type {hint}")


def _tuple_turns(item: Any) -> tuple[Turn | None, Turn | None]:
    if _is_record(item):
        part = codec(item)
        return (
            lambda records: [part.fields_of(record) for record in records],
            lambda messages: tuple([part.record_of(message) for message in messages[:]]),
        )
    if get_origin(item) is tuple:
        return labels_out, labels_back
    # Taking a slice first is twice as fast as iterating: heartbeats come by the thousand.
    return None, lambda numbers: tuple(numbers[:])


def labels_out(pairs: Any) -> list[dict[str, str]]:
    return [{"name": name, "value": value} for name, value in pairs]


def labels_back(labels: Any) -> tuple[tuple[str, str], ...]:
    return tuple([(label.name, label.value) for label in labels]) if labels else ()


def _unless_none(turn: Turn) -> Turn:
    return lambda value: None if value is None else turn(value)


def _plain(hint: Any) -> Any:
    """The type behind a NewType."""
    while hasattr(hint, "__supertype__"):
        hint = hint.__supertype__
    return hint


def _is_record(hint: Any) -> bool:
    return isinstance(hint, type) and is_dataclass(hint)


def _optional_record(hint: Any) -> type | None:
    if get_origin(hint) not in (Union, types.UnionType):
        return None
    (inner,) = [part for part in get_args(hint) if part is not type(None)]
    return cast(type, inner)
