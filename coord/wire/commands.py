"""Encodes and decodes the commands in the Raft log (coord.store.v1.Command)."""

import re
from typing import Any, get_args

from google.protobuf.message import DecodeError

from coord.core.commands import Command, Renew, SetNodes
from coord.core.nodes import Roster
from coord.store.v1 import command_pb2
from coord.wire.records import codec

_KINDS: dict[str, Any] = {
    re.sub(r"(?<=[a-z])(?=[A-Z])", "_", kind.__name__).lower(): kind for kind in get_args(Command)
}
"""Keyed by the field name in the message's `oneof`: AskRelease is stored in `ask_release`."""

_NAMES = {kind: name for name, kind in _KINDS.items()}


def encode_command(command: Command) -> bytes:
    """Raises ValueError for a number that does not fit (64 bits) or text that is not Unicode."""
    name = _NAMES[type(command)]
    message = command_pb2.Command(**{name: codec(_KINDS[name]).to_fields(command)})
    return message.SerializeToString(deterministic=True)


def decode_command(data: bytes) -> Command:
    """Raises only ValueError if `data` is not a command that this version knows, so that the caller
    can handle a bad log entry."""
    try:
        message = command_pb2.Command.FromString(data)
        name = message.WhichOneof("kind")
        if name is None:
            raise ValueError("a command of an unknown kind; was it written by a newer version?")
        command: Command = codec(_KINDS[name]).from_proto(getattr(message, name))
    except DecodeError as error:
        raise ValueError(f"not a command: {error}") from error
    except KeyError as error:
        raise ValueError(f"a command with an unknown enum value: {error}") from error
    if isinstance(command, Renew) and len(command.handles) != len(command.sequences):
        raise ValueError("a renewal with different numbers of handles and sequences")
    return command


_SET_NODES = command_pb2.Command(set_nodes={}).SerializeToString()[:-1]
"""The prefix of every encoded SetNodes: its field tag, which no other command has."""


_RENEW = command_pb2.Command(renew={}).SerializeToString()[:-1]


def is_renewal(stored: bytes, start: int = 0) -> bool:
    """Whether the command at offset `start` is a Renew, without decoding it."""
    return stored.startswith(_RENEW, start)


_TRANSFER = command_pb2.Command(transfer={}).SerializeToString()[:-1]


def is_transfer(stored: bytes, start: int = 0) -> bool:
    """As `is_renewal`, for a Transfer."""
    return stored.startswith(_TRANSFER, start)


_UNORDERED = tuple(
    command.SerializeToString()[:-1]
    for command in (command_pb2.Command(configure={}), command_pb2.Command(set_promotable={}))
)


def may_be_overtaken(command: bytes) -> bool:
    """Whether later proposals may enter the log first. These requests can be large, the leader adds
    nothing to them, and their conditions are checked when they are applied."""
    return command.startswith(_UNORDERED)


def peek_roster(stored: bytes, start: int = 0) -> Roster | None:
    """The configuration that the command at offset `start` sets. For other commands it returns None
    without decoding them."""
    if not stored.startswith(_SET_NODES, start):
        return None
    command = decode_command(stored[start:])
    return command.roster if isinstance(command, SetNodes) else None
