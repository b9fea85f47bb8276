"""Converts API messages to JSON in slices, so that a large one does not block the event loop."""

import asyncio
import json
from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.message import Message

from coord.wire.json import to_json_dict

WHOLE_MESSAGE_BYTES: Final = 2048
"""A message up to this serialized size is converted in one call: about 130 slots, or 2 ms."""
SLICE_CHARACTERS: Final = 16_384
"""JSON produced before the event loop may run other work: about 2 ms."""


async def encode_json(message: Message) -> bytes:
    """The same bytes as `json.dumps(to_json_dict(message))`."""
    encoded, pause_at = bytearray(), SLICE_CHARACTERS
    for piece in _generate_pieces(message):
        encoded += piece.encode()
        if len(encoded) >= pause_at:
            pause_at = len(encoded) + SLICE_CHARACTERS
            await asyncio.sleep(0)
    return bytes(encoded)


def _generate_pieces(message: Message) -> Iterator[str]:
    if message.ByteSize() <= WHOLE_MESSAGE_BYTES:
        yield json.dumps(to_json_dict(message))
        return
    outline, nested = _split(message)
    yield "{"
    for number, (name, value) in enumerate(to_json_dict(outline).items()):
        yield f'{", " if number else ""}"{name}": '
        if name not in nested:
            yield json.dumps(value)
        elif isinstance(nested[name], Message):
            yield from _generate_pieces(nested[name])
        else:
            for index, item in enumerate(nested[name]):
                yield ", " if index else "["
                yield from _generate_pieces(item)
            yield "]"
    yield "}"


def _split(message: Message) -> tuple[Message, dict[str, Any]]:
    """Returns a copy with empty placeholders for the nested messages, and those by field name."""
    outline = type(message)()
    outline.CopyFrom(message)
    nested: dict[str, Any] = {}
    for field, value in message.ListFields():
        if field.message_type is None or field.message_type.GetOptions().map_entry:
            continue
        nested[field.name] = value
        outline.ClearField(field.name)
        placeholder = getattr(outline, field.name)
        if isinstance(value, Message):
            placeholder.SetInParent()
        else:
            placeholder.add()
    return outline, nested
