"""Encoding and decoding of log commands."""

import types
from contextlib import suppress
from dataclasses import fields, is_dataclass
from enum import IntEnum
from typing import Any, get_args, get_origin, get_type_hints

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.core.commands import Barrier, Command, InitCluster, PutGroup, Renew, SetNodes
from coord.core.ids import GroupName
from coord.core.state import GroupSpec, Settings
from coord.store.v1 import command_pb2
from coord.wire.commands import decode_command, encode_command, peek_roster

KINDS = get_args(Command)


def any_of(hint: Any) -> st.SearchStrategy[Any]:
    """A strategy for all values of a field of this type."""
    while hasattr(hint, "__supertype__"):
        hint = hint.__supertype__
    if get_origin(hint) is types.UnionType:
        return st.none() | any_of(get_args(hint)[0])
    if get_origin(hint) is tuple:
        item, *rest = get_args(hint)
        if rest == [...]:
            return st.lists(any_of(item), max_size=2).map(tuple)
        return st.tuples(*map(any_of, (item, *rest)))
    if is_dataclass(hint):
        hints = get_type_hints(hint)
        return st.builds(hint, **{field.name: any_of(hints[field.name]) for field in fields(hint)})
    if issubclass(hint, IntEnum):
        return st.sampled_from(hint)
    plain = {
        bool: st.booleans(),
        int: st.integers(0, 2**63 - 1),
        str: st.text("aé\0😀", max_size=3),
        bytes: st.binary(max_size=5),
    }
    return plain[hint]


@pytest.mark.slow
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind is not Renew])
def test_every_command_survives_a_round_trip(kind: type[Command]) -> None:
    @settings(max_examples=20, deadline=None)
    @given(any_of(kind))
    def check_round_trip(command: Command) -> None:
        assert decode_command(encode_command(command)) == command

    check_round_trip()


@pytest.mark.parametrize(
    "command",
    [
        Renew(),
        Renew(handles=(1, 2**62), sequences=(0, 2**64 - 1)),
        Barrier(),
        Barrier(tokens=(2**64 - 1, 0)),
        InitCluster(settings=Settings(drift_ppm=0, lease_default_ms=0)),
        PutGroup(request_id="", name=GroupName(""), spec=GroupSpec(slots=0)),
    ],
)
def test_empty_and_extreme_commands_survive_a_round_trip(command: Command) -> None:
    assert decode_command(encode_command(command)) == command


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@settings(max_examples=5, deadline=None)
@given(st.data())
def test_peek_roster_recognizes_only_set_nodes(kind: type[Command], data: st.DataObject) -> None:
    command = data.draw(any_of(kind))
    expected = command.roster if isinstance(command, SetNodes) else None
    assert peek_roster(b"\0" + encode_command(command), 1) == expected


def test_equal_commands_are_equal_bytes() -> None:
    command = Renew(handles=tuple(range(500)), sequences=tuple(range(500)))
    assert encode_command(command) == encode_command(decode_command(encode_command(command)))


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"", "unknown kind"),
        (b"\xff\xff\xff", "not a command"),
        (b"\xfa\x7f\x02hi", "newer version"),
        (command_pb2.Command(renew={"handles": [1]}).SerializeToString(), "different numbers"),
        (
            command_pb2.Command(init_cluster={"at_ms": 1}).SerializeToString(),
            "InitCluster without settings",
        ),
        (
            command_pb2.Command(transfer={"endings": [{"cause": 99}]}).SerializeToString(),
            "unknown enum value",
        ),
    ],
)
def test_an_invalid_command_raises_value_error(data: bytes, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        decode_command(data)


@settings(max_examples=100, deadline=None)
@given(st.data())
def test_corrupt_bytes_raise_only_value_error(data: st.DataObject) -> None:
    whole = bytearray(
        encode_command(PutGroup(request_id="r", name=GroupName("payments"), spec=GroupSpec()))
    )
    for _ in range(3):
        whole[data.draw(st.integers(0, len(whole) - 1))] = data.draw(st.integers(0, 255))
    with suppress(ValueError):
        decode_command(bytes(whole[: data.draw(st.integers(0, len(whole)))]))
