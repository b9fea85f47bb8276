"""coord.wire.records: every record has a message of the same name, with the same fields."""

import types
from dataclasses import fields, is_dataclass
from enum import IntEnum
from typing import Any, get_args, get_origin, get_type_hints

import pytest
from google.protobuf.descriptor import FieldDescriptor

from coord.core import commands, schedule, spec, state
from coord.wire.fields import is_repeated
from coord.wire.records import find_message_class

RECORDS = [
    value
    for module in (state, spec, schedule, commands)
    for value in vars(module).values()
    if isinstance(value, type) and is_dataclass(value) and value.__module__ == module.__name__
    if value not in (state.State, spec.Setting)
]
NUMBERS = (FieldDescriptor.TYPE_INT64, FieldDescriptor.TYPE_UINT64)
PLAIN = {
    str: (FieldDescriptor.TYPE_STRING,),
    bytes: (FieldDescriptor.TYPE_BYTES,),
    bool: (FieldDescriptor.TYPE_BOOL,),
    int: NUMBERS,
}


@pytest.mark.parametrize("record", RECORDS, ids=lambda record: record.__name__)
def test_a_record_and_its_message_have_the_same_fields(record: type) -> None:
    message = find_message_class(record).DESCRIPTOR
    names = [field.name for field in fields(record)]
    assert sorted(names) == sorted(message.fields_by_name)
    hints = get_type_hints(record)
    for name in names:
        assert fits(hints[name], message.fields_by_name[name]), f"{record.__name__}.{name}"


def test_snapshots_store_every_field_of_the_state() -> None:
    stored = set(find_message_class(state.State).DESCRIPTOR.fields_by_name)
    rebuilt = {"handles", "renewed", "unshared", "temporary_counts", "cached_permanent"}
    """Derived from the sessions, from `renewed_index` and `renewed_sequence`, and at run time."""
    assert {field.name for field in fields(state.State)} - rebuilt <= stored


def fits(hint: Any, field: FieldDescriptor) -> bool:
    while hasattr(hint, "__supertype__"):
        hint = hint.__supertype__
    if get_origin(hint) is tuple:
        item = get_args(hint)[0]
        name = "Label" if get_origin(item) is tuple else None
        return is_repeated(field) and is_one(item, field, name)
    if get_origin(hint) is types.UnionType:
        return not is_repeated(field) and is_one(get_args(hint)[0], field)
    return not is_repeated(field) and is_one(hint, field)


def is_one(hint: Any, field: FieldDescriptor, name: str | None = None) -> bool:
    while hasattr(hint, "__supertype__"):
        hint = hint.__supertype__
    if name or is_dataclass(hint):
        message = field.message_type
        return message is not None and message.name == (name or hint.__name__)
    return field.type in (NUMBERS if issubclass(hint, IntEnum) else PLAIN[hint])
