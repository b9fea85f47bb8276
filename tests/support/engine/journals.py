"""Opens, fills and reads journals on a disk in memory."""

from coord.engine.storage.journal import Entry, Journal
from coord.engine.storage.segments import PREFIX
from tools.sim.env.disk import MemoryDisk

Content = tuple[list[Entry], int, str | None]


def opened(disk: MemoryDisk) -> Journal:
    journal = Journal(disk)
    journal.open()
    return journal


def segments(disk: MemoryDisk) -> list[str]:
    return [name for name in disk.names() if name.startswith(PREFIX)]


def content(journal: Journal) -> Content:
    return journal[:], journal.getCurrentTerm(), journal.getVotedForNodeId()


def filled(disk: MemoryDisk, *, syncs: int = 5) -> Journal:
    journal = opened(disk)
    journal.setCurrentTerm(3, "n2")
    for index in range(1, syncs + 1):
        journal.add(b"command %d" % index, index, 3)
        journal.sync()
    return journal
