"""This release and the earlier ones can read each other's messages, logs and snapshots."""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from coord.api.v1 import admin_pb2, discovery_pb2, failsafe_pb2, member_pb2, types_pb2
from coord.store.v1 import command_pb2, peer_pb2, record_pb2
from coord.wire.fields import is_repeated
from tests.support.releases.recordings import Release
from tests.support.releases.replay import replay_state

ROOT = Path(__file__).parents[2]
DEPTH = 4
"""How deep nested messages are filled. A group in a command in an envelope has depth 3."""

MODULES = (
    *(admin_pb2, discovery_pb2, failsafe_pb2, member_pb2, types_pb2),
    *(command_pb2, peer_pb2, record_pb2),
)


def messages(pool: Any, names: list[str]) -> dict[str, Descriptor]:
    """The message types in the files `names`, by name."""
    found = {}
    for name in names:
        for message in pool.FindFileByName(name).message_types_by_name.values():
            found |= {part.full_name: part for part in (message, *message.nested_types)}
    return found


NOW = messages(descriptor_pool.Default(), [module.DESCRIPTOR.name for module in MODULES])


@pytest.fixture
def before(release: Release) -> dict[str, Descriptor]:
    """The message types of `release`."""
    pool = descriptor_pool.DescriptorPool()
    files = release.proto_files
    for file in files:
        pool.Add(file)
    return messages(pool, [file.name for file in files if file.name.startswith("coord/")])


def filled_message(kind: Descriptor, choice: int = 0, depth: int = DEPTH) -> Message:
    """A message with a distinct value in every field. `choice` selects the field of each
    `oneof`."""
    message = message_factory.GetMessageClass(kind)()
    left_out = {
        field.name
        for one in kind.oneofs
        for index, field in enumerate(one.fields)
        if index != choice % len(one.fields)
    }
    for field in kind.fields:
        if field.name not in left_out:
            _fill(message, field, choice, depth)
    return message


def _fill(message: Message, field: FieldDescriptor, choice: int, depth: int) -> None:
    if field.message_type is None:
        if is_repeated(field):
            getattr(message, field.name).append(_scalar(field))
        else:
            setattr(message, field.name, _scalar(field))
        return
    here = getattr(message, field.name)
    if field.message_type.GetOptions().map_entry:
        key, value = field.message_type.fields
        if value.message_type is None:
            here[_scalar(key)] = _scalar(value)
        elif depth:
            here[_scalar(key)].CopyFrom(filled_message(value.message_type, choice, depth - 1))
    elif depth:
        part = filled_message(field.message_type, choice, depth - 1)
        (here.add() if is_repeated(field) else here).CopyFrom(part)


def _scalar(field: FieldDescriptor) -> Any:
    if field.enum_type is not None:
        return field.enum_type.values[-1].number
    if field.cpp_type == FieldDescriptor.CPPTYPE_STRING:
        text = f"{field.name} {field.number}"
        return text.encode() if field.type == FieldDescriptor.TYPE_BYTES else text
    return True if field.cpp_type == FieldDescriptor.CPPTYPE_BOOL else field.number


def choices(kind: Descriptor) -> range:
    return range(max((len(one.fields) for one in kind.oneofs), default=1))


def round_trip(message: Message, through: Descriptor) -> Message:
    """The message after a node of the other release has parsed and serialized it."""
    other = message_factory.GetMessageClass(through).FromString(message.SerializeToString())
    return type(message).FromString(other.SerializeToString())


def test_every_message_of_this_release_can_be_filled() -> None:
    """The other tests fill a new message only once it belongs to the previous release."""
    for name, kind in NOW.items():
        for choice in choices(kind):
            assert filled_message(kind, choice).ListFields() or not kind.fields, name


@pytest.mark.slow
def test_no_field_has_another_number_type_or_name(release: Release) -> None:
    """Run the same `buf breaking` command while editing proto/."""
    done = subprocess.run(
        [
            *(Path(sys.executable).parent / "buf", "breaking", "proto"),
            *("--against", release.folder / "formats.binpb"),
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_message_survives_a_node_of_the_other_release(before: dict[str, Descriptor]) -> None:
    assert not before.keys() - NOW.keys(), "messages of the previous release are gone"
    for sender, through in ((before, NOW), (NOW, before)):
        for name in before:
            for choice in choices(sender[name]):
                message = filled_message(sender[name], choice)
                assert round_trip(message, through[name]) == message, name


def test_this_release_knows_every_field_of_the_previous_one(before: dict[str, Descriptor]) -> None:
    """No field becomes an unknown field, which would be preserved but ignored."""
    for name, kind in before.items():
        for choice in choices(kind):
            message = filled_message(kind, choice)
            now = message_factory.GetMessageClass(NOW[name]).FromString(message.SerializeToString())
            complete = now.SerializeToString(deterministic=True)
            now.DiscardUnknownFields()  # type: ignore[attr-defined]
            assert now.SerializeToString(deterministic=True) == complete


def test_the_previous_releases_log_and_snapshot_give_the_same_state(
    tmp_path: Path, release: Release, before: dict[str, Descriptor]
) -> None:
    """The digest must match too, because nodes of both releases compare it. If only the digest
    differs, an event's repr has changed: a new field there must be declared with `field_since`."""
    shutil.copytree(release.folder / "disk", tmp_path / "disk")
    state = message_factory.GetMessageClass(before["coord.store.v1.State"])
    then = state.FromString((release.folder / "state.binpb").read_bytes())
    now = state.FromString(replay_state(tmp_path / "disk"))
    now.DiscardUnknownFields()
    assert now == then
    assert len(then.audit) > 10
