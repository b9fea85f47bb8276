"""The snapshot file under power loss, damage and disk errors."""

from dataclasses import replace

import pytest

from coord.engine.storage.snapshot import SnapshotStore, StoredSnapshot
from coord.errors import StorageError
from tests.support.randomness import SeededRandom
from tools.sim.env.disk import MemoryDisk, PowerLoss

FIRST = StoredSnapshot(7, 2, 6, 1, b"the seventh command", b"state " * 300)
SECOND = replace(FIRST, index=9, previous_index=8, payload=b"newer " * 400)


def test_a_new_directory_has_no_snapshot() -> None:
    assert SnapshotStore(MemoryDisk()).load() is None


def test_a_saved_snapshot_comes_back_as_it_was_even_after_power_loss() -> None:
    for seed in range(20):
        disk = MemoryDisk()
        SnapshotStore(disk).save(FIRST)
        disk.crash(SeededRandom(seed))
        assert SnapshotStore(disk).load() == FIRST


def test_empty_command_and_payload_are_kept() -> None:
    disk = MemoryDisk()
    bare = StoredSnapshot(1, 0, 0, 0, b"", b"")
    SnapshotStore(disk).save(bare)
    assert SnapshotStore(disk).load() == bare


def test_power_loss_at_any_moment_of_a_save_leaves_the_old_or_the_new_one() -> None:
    seen = set()
    for operation in range(10):
        for seed in range(30):
            disk = MemoryDisk()
            SnapshotStore(disk).save(FIRST)
            disk.cut_power_after(operation)
            try:
                SnapshotStore(disk).save(SECOND)
                saved = True
            except PowerLoss:
                saved = False
            disk.crash(SeededRandom(seed))
            found = SnapshotStore(disk).load()
            assert found == SECOND if saved else found in (FIRST, SECOND)
            seen.add(found)
            SnapshotStore(disk).save(SECOND)  # Leftover files do not get in the way.
            assert SnapshotStore(disk).load() == SECOND
    assert seen == {FIRST, SECOND}


def test_any_damaged_byte_is_refused_with_the_file_and_the_remedy() -> None:
    disk = MemoryDisk()
    SnapshotStore(disk).save(replace(FIRST, payload=b"short"))
    for offset in range(disk.size("snapshot")):
        disk.flip("snapshot", offset)
        with pytest.raises(StorageError, match=r"snapshot is damaged.*node replace") as refusal:
            SnapshotStore(disk).load()
        assert refusal.value.facts["file"] == "snapshot"
        disk.flip("snapshot", offset)
    assert SnapshotStore(disk).load() is not None


@pytest.mark.parametrize("size", [0, 3, 60, 100])
def test_a_shortened_snapshot_is_refused(size: int) -> None:
    disk = MemoryDisk()
    SnapshotStore(disk).save(FIRST)
    disk.truncate("snapshot", size)
    with pytest.raises(StorageError, match="damaged"):
        SnapshotStore(disk).load()


def test_a_full_disk_is_reported_and_the_previous_snapshot_stays() -> None:
    disk = MemoryDisk(capacity_bytes=3000)
    SnapshotStore(disk).save(FIRST)
    with pytest.raises(StorageError, match=r"No space left.*previous one is intact"):
        SnapshotStore(disk).save(SECOND)
    assert SnapshotStore(disk).load() == FIRST


def test_an_unreadable_disk_is_not_treated_as_empty() -> None:
    disk = MemoryDisk()
    SnapshotStore(disk).save(FIRST)
    disk.failing.add("read")
    with pytest.raises(StorageError, match="cannot be read"):
        SnapshotStore(disk).load()


def test_the_configuration_is_stored() -> None:
    disk = MemoryDisk()
    SnapshotStore(disk).save(replace(FIRST, nodes=b"a list"))
    assert SnapshotStore(disk).load() == replace(FIRST, nodes=b"a list")
