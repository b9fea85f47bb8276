"""Matches a release's protobuf messages with today's, which may have other names."""

from google.protobuf import descriptor_pool
from google.protobuf.descriptor import Descriptor

from coord.store.v1 import command_pb2, peer_pb2, record_pb2

STORED = (command_pb2.Command, record_pb2.State)
BETWEEN_NODES = (peer_pb2.Envelope,)


def counterparts(release, roots) -> dict[Descriptor, Descriptor]:
    """For each message that the roots contain in `release`, the one at the same field numbers."""
    pool = descriptor_pool.DescriptorPool()
    for file in release.proto_files:
        pool.Add(file)
    found = {}
    pending = [(pool.FindMessageTypeByName(r.DESCRIPTOR.full_name), r.DESCRIPTOR) for r in roots]
    for old, new in pending:
        if old in found:
            assert found[old] is new, f"{old.name} became both {new.name} and {found[old].name}"
            continue
        found[old] = new
        for field in old.fields:
            now = new.fields_by_number.get(field.number)
            if field.message_type and now and now.message_type:
                pending.append((field.message_type, now.message_type))
    return found
