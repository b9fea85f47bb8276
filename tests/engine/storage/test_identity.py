"""The identity file: which data directories a node accepts."""

from contextlib import suppress

import pytest

from coord.core.ids import NodeName
from coord.engine.storage.identity import NodeIdentity, open_identity
from coord.engine.storage.journal import Journal
from coord.errors import StorageError
from tests.support.randomness import SeededRandom
from tools.sim.env.disk import MemoryDisk, PowerLoss

N1 = NodeName("n1")


def start(
    disk: MemoryDisk, *, node: str = "n1", cluster: str = "c1", first: bool = False
) -> NodeIdentity:
    return open_identity(
        disk, SeededRandom(0), cluster_id=cluster, node=NodeName(node), create=first
    )


def test_an_empty_directory_is_refused_unless_it_is_the_first_start() -> None:
    disk = MemoryDisk()
    with pytest.raises(StorageError, match="--first-start"):
        start(disk)
    created = start(disk, first=True)
    assert (created.cluster_id, created.node, len(created.incarnation)) == ("c1", "n1", 16)
    assert start(disk) == created
    assert start(disk, first=True) == created


def test_the_first_start_survives_a_power_loss_at_any_point() -> None:
    for operation in range(12):
        for seed in range(20):
            disk = MemoryDisk()
            disk.cut_power_after(operation)
            created = None
            with suppress(PowerLoss):
                created = start(disk, first=True)
            disk.crash(SeededRandom(seed))
            if created:
                assert start(disk) == created
            else:
                assert start(disk, first=True).node == N1


@pytest.mark.parametrize(("node", "cluster"), [("n2", "c1"), ("n1", "c2")])
def test_another_nodes_directory_is_refused_and_the_error_names_its_owner(
    node: str, cluster: str
) -> None:
    disk = MemoryDisk()
    start(disk, first=True)
    with pytest.raises(
        StorageError, match=f"node n1 of cluster c1, .* node {node} of .* {cluster}"
    ):
        start(disk, node=node, cluster=cluster, first=True)


def test_a_directory_that_lost_its_journal_is_refused() -> None:
    disk = MemoryDisk()
    start(disk, first=True)
    disk.remove("journal-0000000001")
    with pytest.raises(StorageError, match="lost its journal"):
        start(disk, first=True)


def test_data_without_an_identity_is_not_a_first_start() -> None:
    disk = MemoryDisk()
    start(disk, first=True)
    journal = Journal(disk)
    journal.open()
    journal.setCurrentTerm(3, "n2")
    journal.sync()
    disk.remove("identity")
    with pytest.raises(StorageError, match="not a first start"):
        start(disk, first=True)


def test_every_damaged_byte_is_refused() -> None:
    disk = MemoryDisk()
    start(disk, first=True)
    for offset in range(disk.size("identity") - 1):
        disk.flip("identity", offset)
        with pytest.raises(StorageError, match="damaged"):
            start(disk)
        disk.flip("identity", offset)


def test_a_directory_in_use_is_refused() -> None:
    disk = MemoryDisk()
    disk.in_use = True
    with pytest.raises(StorageError, match="in use"):
        start(disk, first=True)
