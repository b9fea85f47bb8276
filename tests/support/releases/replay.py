"""Replays a data directory as a starting node does."""

from pathlib import Path

from coord.core.fsm.machine import apply, update_digest
from coord.core.ids import LogIndex
from coord.engine.storage.journal import Journal
from coord.engine.storage.snapshot import SnapshotStore
from coord.engine.stored_log import COMMAND
from coord.wire.commands import decode_command
from coord.wire.states import decode_state, encode_state
from tools.sim.env.disk import MemoryDisk


def replay_state(folder: Path) -> bytes:
    """The state after the last entry, encoded as in a snapshot."""
    disk = MemoryDisk()
    for path in folder.iterdir():
        disk.append(path.name, path.read_bytes())
    snapshot, journal = SnapshotStore(disk).load(), Journal(disk)
    assert snapshot is not None
    journal.open()
    state = decode_state(snapshot.payload)
    for stored, index, _ in journal[:]:
        if index > snapshot.index and stored[:1] == COMMAND:
            events = apply(state, LogIndex(index), decode_command(stored[1:]))
            update_digest(state, stored[1:], events)
        elif index > snapshot.index:
            state.applied = LogIndex(index)
    return encode_state(state)
