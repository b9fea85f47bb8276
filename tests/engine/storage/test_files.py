"""The files beside the journal: their formats, and what an error says about them."""

import json
import struct
from dataclasses import replace
from hashlib import sha256
from unittest.mock import Mock

import pytest

from coord.core.state import State
from coord.engine import bootstrap
from coord.engine.interface import LogTail, RaftEntry
from coord.engine.storage import identity, snapshot
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import SnapshotStore, StoredSnapshot
from coord.engine.stored_log import read_log, tail_of
from coord.errors import StorageError
from coord.wire.states import encode_state
from tools.sim.env.disk import MemoryDisk
from tools.sim.env.rng import SimRandomSource

SNAPSHOT = StoredSnapshot(9, 3, 8, 2, b"last", b"state")
LEVELLED = encode_state(State(feature_level=3))


@pytest.fixture
def disk():
    return MemoryDisk()


def refusal(text, function, *arguments, **options):
    """The facts of the StorageError that the call raises."""
    with pytest.raises(StorageError, match=text) as refused:
        function(*arguments, **options)
    return refused.value.facts


def snapshot_file(version, payload=b"state", nodes=b"", sizes=None):
    sizes = sizes or (4, len(payload))
    body = struct.pack("<4sHQQQQIQ", b"\x89cS\n", version, 9, 3, 8, 2, *sizes)
    body += b"last" + payload + nodes
    return body + sha256(body).digest()


@pytest.mark.parametrize(
    ("version", "payload", "nodes"), [(1, b"state", b""), (2, b"state", b"n"), (3, LEVELLED, b"n")]
)
def test_a_snapshot_of_any_format_is_read_and_saved_in_the_newest(disk, version, payload, nodes):
    saved = replace(SNAPSHOT, payload=payload, nodes=nodes)
    disk.append(snapshot.NAME, snapshot_file(version, payload, nodes))
    assert SnapshotStore(disk).load() == saved
    disk.append(snapshot.NEW, b"left over")
    SnapshotStore(disk).save(saved)
    assert disk.read(snapshot.NAME) == snapshot_file(3, payload, nodes)
    assert SnapshotStore(disk).load() == saved


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (snapshot_file(snapshot.FORMAT + 1), "newer coord"),
        (snapshot_file(1, sizes=(4, 6)), "is damaged"),
        (snapshot_file(1, sizes=(10, 0)), "is damaged"),
    ],
    ids=["newer", "short payload", "short command"],
)
def test_an_unusable_snapshot_is_refused_although_its_digest_matches(disk, data, text):
    disk.append(snapshot.NAME, data)
    assert refusal(text, SnapshotStore(disk).load) == {"file": "snapshot"}


def open_identity(disk, node="n1", create=True):
    rng = SimRandomSource("identity")
    return identity.open_identity(disk, rng, cluster_id="c", node=node, create=create)


def create(disk):
    rng = SimRandomSource("restore")
    bootstrap.create_data_dir(disk, rng, cluster_id="c", node="n1", index=9, state=b"state")


def test_a_failing_disk_is_reported_with_its_error_and_the_file(disk):
    disk.names = Mock(side_effect=OSError("bad sector"))
    assert refusal("bad sector", SnapshotStore(disk).load) == {"file": "snapshot"}
    assert refusal("entry 9.*bad sector", SnapshotStore(disk).save, SNAPSHOT) == {
        "file": "snapshot.new"
    }
    assert refusal("bad sector", open_identity, disk) == {"file": "identity"}
    assert refusal("bad sector", create, disk) == {"node": "n1"}


def test_the_identity_file_is_json_with_a_digest_and_a_format(disk):
    incarnation = open_identity(disk).incarnation
    fields = {"cluster_id": "c", "format": 1, "incarnation": incarnation.hex(), "node": "n1"}

    def signed(fields):
        return fields | {"digest": sha256(json.dumps(fields).encode()).hexdigest()}

    assert (json.loads(disk.read(identity.NAME)), len(incarnation)) == (signed(fields), 16)
    facts = refusal("belongs to node n1", open_identity, disk, "n2")
    assert facts == {"found": "c/n1", "expected": "c/n2"}
    disk.replace(identity.NAME, json.dumps(signed(fields | {"format": 2})).encode())
    assert refusal("newer coord", open_identity, disk) == {"file": "identity"}


@pytest.mark.parametrize("data", ["entry", "term", "snapshot"])
def test_any_data_rules_out_a_first_start(disk, data):
    journal = Journal(disk)
    journal.open()
    {
        "entry": lambda: journal.add(b"", 1, 0),
        "term": lambda: journal.setCurrentTerm(1, None),
        "snapshot": lambda: SnapshotStore(disk).save(SNAPSHOT),
    }[data]()
    journal.sync()
    refusal("not a first start", open_identity, disk)


def test_a_directory_from_a_backup_is_complete_and_durable(disk):
    for name in ("lost+found", ".snapshot", ".zfs", bootstrap.REPLACED_PREFIX + "1"):
        disk.append(name, b"")
    assert bootstrap.read_origin(disk) == bytes(32)
    create(disk)
    disk.crash(SimRandomSource("power"))
    assert bootstrap.read_origin(disk) == sha256(b"state").digest()
    assert len(open_identity(disk, create=False).incarnation) == 16
    assert SnapshotStore(disk).load() == StoredSnapshot(9, 1, 0, 0, bootstrap.NO_COMMAND, b"state")
    journal = Journal(disk)
    journal.open()
    assert (journal[:], journal.getCurrentTerm()) == ([(bootstrap.NO_COMMAND, 9, 1)], 1)
    refusal("node n1 is not empty", create, disk)
    disk.replace(bootstrap.ORIGIN, b"not hex")
    refusal("origin.*is damaged", bootstrap.read_origin, disk)


def test_a_stopped_nodes_log_is_read_from_the_end_of_its_snapshot(disk):
    journal = Journal(disk)
    journal.open()
    assert read_log(disk) == (None, LogTail((), 0))
    for index, stored in enumerate((b"\x01no-op", b"\0a", b"\0b"), 1):
        journal.add(stored, index, index + 4)
    journal.sync()
    entries = [RaftEntry(1, 5, b""), RaftEntry(2, 6, b"a"), RaftEntry(3, 7, b"b")]
    assert read_log(disk) == (None, LogTail(entries, 7))
    SnapshotStore(disk).save(StoredSnapshot(2, 6, 1, 5, b"\0a", b"state"))
    assert read_log(disk) == (b"state", LogTail(entries[2:], 7))
    SnapshotStore(disk).save(SNAPSHOT)
    assert read_log(disk) == (b"state", LogTail([], 3))
    journal.deleteEntriesTo(1)
    assert tail_of(journal, 0).entries == entries[1:]
