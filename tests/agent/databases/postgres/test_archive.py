"""Which WAL files count as archived, and the copies that a former primary keeps."""

import asyncio
from types import SimpleNamespace

import pytest

from coord.agent.databases.postgres.archive.collector import Collector
from coord.agent.databases.postgres.archive.names import Listing, Timelines
from coord.agent.databases.postgres.archive.store import Record, Store
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import Database, SynchronousMode
from coord.agent.databases.storage import files
from coord.system import SystemClock

SIZE = 16 << 20
FIRST = Timelines(1, "", SIZE)
THIRD = Timelines(3, "1\t0/50000A0\treason\n\n2\t0/7800000\treason\n", SIZE)


def segment(timeline, number):
    return f"{timeline:08X}{0:08X}{number:08X}"


def listing(present, ready=(), done=()):
    marks = [f"{segment(1, n)}.ready" for n in ready] + [f"{segment(1, n)}.done" for n in done]
    return Listing.parse((segment(1, n) for n in present), marks)


@pytest.mark.parametrize(
    ("found", "writing", "archived"),
    [
        (listing(range(3, 9), ready=[4, 5], done=[3]), 6, [(0, 3)]),
        (listing(range(3, 9), ready=[4], done=[3, 5]), 0, [(0, 3), (5, 5)]),
        (listing(range(3, 9), done=[3, 5]), 6, [(0, 3), (5, 5)]),  # A crash lost a mark.
        (listing(range(1, 9), ready=[4]), 5, [(0, 3)]),  # Archiving began with 4.
        (listing([7, 8]), 7, [(0, 6)]),
        (listing([7, 8]), 0, None),
    ],
)
def test_what_a_primary_has_archived(found, writing, archived):
    assert FIRST.archived_by(found, writing).ranges.get("1@0") == archived


def test_a_recovery_needs_the_whole_segments_and_history_files_of_earlier_timelines():
    archived = History({"1@0": [(0, 2), (4, 4)]})
    wanted = {segment(1, 3), "00000002.history", segment(2, 5), segment(2, 6)}
    assert THIRD.unconfirmed(archived) == wanted
    assert THIRD.unconfirmed(archived | THIRD.files(wanted)) == set()


def test_nothing_is_missing_from_before_the_first_record():
    assert THIRD.unconfirmed(History()) == set()
    known = THIRD.files([segment(1, 3), "00000002.history"]) | History({"2@50000A0": [(0, 5)]})
    assert THIRD.unconfirmed(known) == {segment(2, 6)}


def test_another_timeline_of_the_same_number_confirms_nothing():
    other = Timelines(2, "1\t0/4000000\treason\n", SIZE)
    assert not THIRD.includes(other.files([segment(2, 5)]), segment(2, 5))


def test_segments_from_after_the_end_of_a_timeline():
    assert [THIRD.replacement(segment(1, n)) for n in (4, 5, 9)] == ["", *[segment(2, 5)] * 2]
    names = [segment(1, 4), segment(1, 5), segment(2, 7), segment(3, 9), segment(4, 7)]
    names += [f"{segment(1, 5)}.partial", "00000004.history"]
    assert list(filter(THIRD.is_superseded, names)) == [segment(1, 5), segment(2, 7)]
    assert Timelines(3, "1\t0/50000A0\treason\n", SIZE).is_superseded(segment(2, 5))
    assert THIRD.precedes_shutdown(segment(1, 4))
    assert not THIRD.precedes_shutdown(segment(1, 3))
    assert not THIRD.precedes_shutdown(segment(2, 6))


@pytest.mark.parametrize("size", [1 << 20, SIZE, 1 << 30])
def test_names_for_each_segment_size(size):
    timelines, number = Timelines(1, "", size), (1 << 32) // size + 1
    assert timelines.name(1, number) == "000000010000000100000001"
    assert timelines.number("000000010000000100000001") == number


@pytest.mark.parametrize("text", ["", "[]", '{"archived": 1}', '{"archived": {}}'])
def test_a_damaged_record_is_empty(text):
    assert Record.decode(text) == Record()


@pytest.fixture
def settings(tmp_path):
    status = tmp_path / "data/pg_wal/archive_status"
    status.mkdir(parents=True)
    for number in range(3, 7):
        (status.parent / segment(1, number)).write_text(str(number))
        (status / f"{segment(1, number)}.ready").touch()
    return Database(
        **dict.fromkeys(("account", "role", "password", "host", "listen"), ""),
        data=tmp_path / "data",
        programs=tmp_path,
        port=0,
        synchronous_mode=SynchronousMode.OFF,
    )


@pytest.mark.parametrize(("free", "remaining"), [(1 << 40, [3, 4, 5, 6]), (0, [5, 6])])
def test_a_full_disk_moves_what_crash_recovery_does_not_need(
    settings, monkeypatch, free, remaining
):
    monkeypatch.setattr(files, "free_bytes", lambda _: free)
    store = Store(settings, "1")
    store.keep(FIRST, set(store.listing().ready), needed_from=5)
    assert [(store.path / segment(1, n)).read_text() for n in range(3, 7)] == list("3456")
    assert store.listing() == listing(remaining, ready=remaining)


def test_only_archived_copies_are_deleted(settings):
    store = Store(settings, "1")
    store.keep(FIRST, set(store.listing().ready), needed_from=0)
    store = Store(settings, "1")
    store.record.archived = History({"1@0": [(0, 3), (5, 5)]})
    store.prune(THIRD)
    assert store.copies() == {segment(1, 4), segment(1, 6)}
    assert Store(settings, "2").with_copies() == [store.path]


async def test_interrupted_fetches_of_two_files_do_not_mix_their_contents(settings):
    timelines = Timelines(2, "1\t0/5000000\treason\n", 2 << 20)
    older, newer = segment(1, 3), segment(1, 4)
    contents = {older: b"3" * (2 << 20), newer: b"4" * (2 << 20)}
    interruptions = [False, True, True]

    async def query(_, path, offset, length):
        return [(contents[path.rpartition("/")[2]][offset : offset + length],)]

    async def write(change):
        change()
        if interruptions and interruptions.pop(0):
            raise asyncio.CancelledError  # A timeout does not stop the thread that writes.

    store, session = Store(settings, "7"), SimpleNamespace(query=query, address="db-2:5432")
    collector = Collector(SimpleNamespace(clock=SystemClock()), store, write)
    primary = SimpleNamespace(timelines=timelines)
    for name in (newer, older):
        collector.offers = {name: session}
        with pytest.raises(asyncio.CancelledError):
            await collector.fetch(primary)
    collector.offers = {newer: session}
    await collector.fetch(primary)
    assert set((store.wal / newer).read_bytes()) == set(b"4")
