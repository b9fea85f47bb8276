"""Which unreadable parts of a relay log are its torn end, and which are damage."""

import struct
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord.agent.databases.mysql.config.layout import Log
from coord.agent.databases.mysql.server.relay_log_damage import find_damage, mark_gaps, repair_index
from coord.agent.databases.mysql.server.relay_logs import unapplied
from coord.errors import StorageError
from tests.support.agent.relay_logs import NEW, event, transaction

LOG = NEW + b"".join(map(transaction, (1, 2, 3)))
SECOND = len(NEW + transaction(1))
NEXT = transaction(4)
COMMIT = NEXT[-31:]


def changed(offset, content):
    return LOG[:offset] + content + LOG[offset + len(content) :]


@pytest.fixture
def write(tmp_path):
    def write(*files):
        """None: the file is listed, but missing."""
        names = [f"relay.{number:06}" for number in range(1, len(files) + 1)]
        for name, content in zip(names, files, strict=True):
            if content is not None:
                (tmp_path / name).write_bytes(content)
        (tmp_path / "relay.index").write_text("".join(f"./{name}\n" for name in names))
        return tmp_path / "relay.index"

    return write


def log_of(index):
    return Log(index.parent, {"relay-log": "relay"})


def last(index, offset=4, **options):
    return unapplied(log_of(index), "relay.000001", offset, "0-1-0", **options).last


def damage(index, *, rebooted=True):
    return find_damage(log_of(index), rebooted=rebooted)


TORN = {
    "nothing": b"",
    "in a header": NEXT[:10],
    "in an event": NEXT[:100],
    "between events": NEXT[:-31],
    "in the commit": NEXT[:-1],
    "zeros": bytes(4096),
    "a header with zeros": NEXT[:8] + bytes(4096),
    "an event with zeros": NEXT[:-8] + bytes(8),
    "an event with a hole": NEXT[:100] + bytes(200) + NEXT[300:-31],
    "in a row that resembles a commit": NEXT[:100] + COMMIT[:-4] + b"row ",
    "in a row that resembles a header": NEXT[:100] + COMMIT[:15],
}


@pytest.mark.parametrize("end", TORN)
@pytest.mark.parametrize("later", [(), (NEW, NEW), (NEW[:50],)], ids=["", "restarts", "new file"])
def test_a_torn_end_is_no_damage(write, end, later):
    index = write(LOG + TORN[end], *later)
    assert (last(index), damage(index)) == ("0-1-3", "")


DAMAGED = {
    "header": [changed(0, bytes(512))],
    "all but the magic number": [LOG[:4].ljust(len(LOG), b"\0")],
    "empty": [b""],
    "missing": [None],
    "zeros": [changed(SECOND, bytes(512))],
    "zeros up to the last bytes": [changed(SECOND, bytes(len(LOG) - SECOND - 5))],
    "ones up to the last bytes": [changed(SECOND, b"\xff" * (len(LOG) - SECOND - 5))],
    "length": [changed(SECOND + 11, b"\1")],
    "length before the last commit": [changed(len(LOG) - len(COMMIT) - 423 + 11, b"\1")],
    "length before a torn end": [changed(len(LOG) - len(COMMIT) - 423 + 11, b"\1") + NEXT[:10]],
    "sequence number": [changed(SECOND + 19, b"\0")],
    "row": [changed(len(LOG) - 50, b"?")],
    "before a restart": [changed(SECOND, bytes(512)), NEW],
    "earlier header": [changed(0, bytes(4)), NEW + NEXT],
    "earlier file missing": [None, NEW + NEXT],
}


@pytest.mark.parametrize("files", DAMAGED)
def test_damage_is_found_before_the_start_and_in_the_replay(write, files):
    index = write(*DAMAGED[files])
    assert "damaged in relay.000001" in damage(index)
    with pytest.raises(StorageError, match="damaged"):
        last(index)


def test_a_missing_newest_file_is_created_and_remains_damage(write):
    index = write(LOG, None, None)
    repair_index(log_of(index))
    sizes = {path.suffix: path.stat().st_size for path in index.parent.glob("relay.0*")}
    assert sizes == {".000001": len(LOG), ".000003": 0}
    assert "damaged in relay.000003" in damage(index)


@pytest.mark.parametrize("entry", ["./moved/relay.000001", "./relay.0?"])
def test_an_unusable_entry_is_left_to_the_server(write, entry):
    index = write()
    index.write_text(f"{entry}\n")
    repair_index(log_of(index))
    assert list(index.parent.iterdir()) == [index]


def test_a_missing_index_is_left_to_the_server(tmp_path):
    repair_index(log_of(tmp_path / "relay.index"))
    assert list(tmp_path.iterdir()) == []
    assert damage(tmp_path / "relay.index") == ""


@pytest.mark.needs("root")
@pytest.mark.parametrize(
    ("repair", "entry", "written"),
    [
        (repair_index, "./relay.000001", {".000001"}),
        (repair_index, "\0", {".index"}),
        (mark_gaps, "./gone/relay.000001", {".index", ".000001"}),
    ],
)
def test_what_a_repair_writes_belongs_to_the_server(write, repair, entry, written):
    index = write()
    index.write_text(f"{entry}\n")
    repair(log_of(index), SimpleNamespace(owner=(123, 456)))
    assert {path.suffix for path in index.parent.iterdir() if path.stat().st_uid == 123} == written


@pytest.mark.parametrize("offset", [0, 14, 15, 33, None])
def test_an_index_with_zeros_lists_all_files_again(write, offset):
    index = write(LOG, LOG, LOG)
    content = index.read_bytes()
    if offset is not None:
        index.write_bytes(content[:offset] + b"\0" + content[offset + 1 :] + b"\0")
    repair_index(log_of(index))
    assert index.read_bytes() == content
    assert [path.read_bytes() for path in index.parent.glob("relay.0*")] == [LOG] * 3


@pytest.mark.parametrize("lost", [None, b"", bytes(512)], ids=["missing", "empty", "zeros"])
@pytest.mark.parametrize("zeros", [False, True])
def test_the_files_after_a_lost_one_stay_listed_but_are_not_applied(write, lost, zeros):
    index = write(LOG, lost, NEW + NEXT)
    content = index.read_bytes()
    if zeros:
        index.write_bytes(content[:20].ljust(len(content), b"\0"))
    repair_index(log_of(index))
    mark_gaps(log_of(index))
    assert index.read_bytes() == content
    assert [path.read_bytes()[:4] for path in log_of(index).files()] == [b"\xfebin"] * 3
    assert index.with_suffix(".000003").read_bytes() == NEW + NEXT
    assert "damaged in relay.000002" in damage(index)
    assert last(index, unproven=True) == "0-1-3"


def test_a_moved_file_whose_entry_is_absolute_is_listed_at_its_new_place(write):
    index = write(LOG)
    index.write_text(f"{index.parent}/gone/relay.000001\n")
    mark_gaps(log_of(index))
    assert (last(index), damage(index)) == ("0-1-3", "")


def test_a_repair_keeps_the_entries_of_intact_files_in_a_former_directory(write, tmp_path):
    index = write(LOG)
    (tmp_path / "new").mkdir()
    index.write_text(f"{tmp_path}/relay.000001\n\0\n")
    (tmp_path / "new/relay.000003").write_bytes(NEW)
    log = Log(tmp_path, {"relay-log": "new/relay", "relay-log-index": "relay.index"})
    repair_index(log)
    mark_gaps(log)
    assert log.entries() == [f"{tmp_path}/relay.000001", "new/relay.000002", "new/relay.000003"]


@pytest.mark.parametrize(
    ("option", "entry", "path"),
    [
        ("relay", "./relay.1", "/data/relay.1"),
        ("relay", "old/relay.1", "/data/old/relay.1"),
        ("./relay", "old/relay.1", "/data/relay.1"),
        ("new/relay", "./relay.1", "/data/new/relay.1"),
        ("/new/other", "old/relay.1", "/new/relay.1"),
        ("/new/relay", "/old/relay.1", "/old/relay.1"),
    ],
)
def test_entries_are_resolved_as_the_servers_do(option, entry, path):
    assert Log(Path("/data"), {"relay-log": option}).resolve(entry) == Path(path)


def test_a_log_that_was_moved_with_its_index_is_intact(write, tmp_path):
    write(LOG)
    moved = Log(tmp_path / "data", {"relay-log": f"{tmp_path}/relay"})
    assert find_damage(moved, rebooted=False) == ""
    assert unapplied(moved, "relay.000001", 4, "0-1-0").last == "0-1-3"


@pytest.mark.parametrize("end", TORN)
def test_without_a_reboot_an_end_with_zeros_is_damage(write, end):
    has_zeros = "zeros" in end or "hole" in end
    assert bool(damage(write(LOG + TORN[end]), rebooted=False)) == has_zeros


def test_what_follows_a_gap_is_never_applied(write):
    index = write(LOG[:-50], NEW[:50], NEW + NEXT)
    with pytest.raises(StorageError, match=rf"relay\.000001 at offset {len(LOG) - 31 - 423}"):
        last(index)
    assert last(index, unproven=True) == "0-1-2"


def test_an_index_in_another_directory_names_files_in_the_data_directory(write, tmp_path):
    (tmp_path / "logs").mkdir()
    write(LOG).rename(tmp_path / "logs/relay.index")
    log = Log(tmp_path, {"relay-log": "relay", "relay-log-index": "logs/relay.index"})
    assert unapplied(log, "relay.000001", 4, "0-1-0").last == "0-1-3"


def test_only_a_power_cut_leaves_a_last_event_with_wrong_bytes(write):
    index = write(LOG[:-8] + bytes(8))
    assert damage(index, rebooted=False)
    assert not damage(index, rebooted=True)
    with pytest.raises(StorageError, match="damaged"):
        last(index, rebooted=False)


@pytest.mark.parametrize(
    ("flags", "kind", "statement", "is_complete"),
    [
        pytest.param(1, 2, b"CREATE TABLE t", True, id="standalone"),
        pytest.param(1, 165, b"compressed", True, id="standalone and compressed"),
        pytest.param(1, 5, b"variable", False, id="what precedes a standalone statement"),
        pytest.param(0, 2, b"COMMIT", True, id="commit"),
        pytest.param(0, 2, b"ROLLBACK", True, id="rollback"),
        pytest.param(0, 2, b"INSERT", False, id="statement"),
        pytest.param(0, 23, b"COMMIT", False, id="a row with that text"),
        pytest.param(0, 38, b"xid", True, id="prepared"),
    ],
)
def test_the_replay_covers_a_transaction_only_with_its_last_event(
    write, flags, kind, statement, is_complete
):
    begin = event(162, struct.pack("<QIB", 4, 0, flags))
    index = write(LOG + begin + event(kind, b"db\0" + statement))
    found = unapplied(log_of(index), "relay.000001", 4, "0-1-1")
    assert found == ("relay.000001", SECOND, "0-1-4" if is_complete else "0-1-3", {1})


def unchecked(kind, body, length=None):
    return struct.pack("<4xBII6x", kind, 1, length or 19 + len(body)) + body


UNCHECKED_BEGIN = b"\xfebin" + unchecked(162, struct.pack("<QIB", 1, 0, 0))


def test_a_commit_without_a_checksum_ends_a_transaction(write):
    assert last(write(UNCHECKED_BEGIN + unchecked(2, b"db\0COMMIT"))) == "0-1-1"


@pytest.mark.parametrize(
    ("kind", "length"), [(0, None), (23, 100_000), (23, 1)], ids=["type", "too long", "too short"]
)
@pytest.mark.parametrize(
    "commit",
    [unchecked(16, b"x" * 8) + NEXT[:10], unchecked(2, b"db\0COMMIT")],
    ids=["before a torn end", "as a statement"],
)
def test_damage_before_a_commit_is_found_without_checksums(write, kind, length, commit):
    rest = unchecked(kind, b"row", length) + commit
    assert damage(write(UNCHECKED_BEGIN + rest)).endswith(f"at offset {len(UNCHECKED_BEGIN)}")


def test_a_torn_row_that_resembles_an_event_is_no_damage_without_checksums(write):
    row = unchecked(23, unchecked(2, b"text") + b"more", 1000)
    assert damage(write(UNCHECKED_BEGIN + row)) == ""


def test_an_event_that_the_replica_has_written_needs_no_checksum(write):
    index = write(LOG + unchecked(4, b"the next file") + NEXT)
    assert (last(index), damage(index)) == ("0-1-4", "")


def test_the_replay_begins_in_the_file_of_its_position(write):
    index = write(None, LOG)
    found = unapplied(log_of(index), "relay.000002", SECOND, "0-1-1")
    assert found[:2] == ("relay.000002", SECOND)


def test_the_position_applies_only_to_its_own_file(write):
    index = write(LOG, NEW + NEXT)
    found = unapplied(log_of(index), "relay.000001", len(LOG), "")
    assert found == ("relay.000002", len(NEW), "0-1-4", {1})


def test_a_log_without_its_index_is_not_taken_for_an_empty_one(write):
    index = write(LOG)
    index.unlink()
    with pytest.raises(StorageError, match="cannot read its relay log"):
        last(index)


def test_the_replay_skips_the_rest_of_a_transaction_that_began_before_its_position(write):
    commit = SECOND - len(event(16, b"x" * 8))
    index = write(LOG)
    assert unapplied(log_of(index), "relay.000001", commit, "0-1-1").offset == SECOND


@pytest.mark.parametrize("start", [NEW + event(164, b"key"), b"\xfdbin"], ids=["mariadb", "mysql"])
def test_an_encrypted_log_is_taken_for_neither_an_empty_nor_a_damaged_one(write, start):
    index = write(start + b"secret" * 100)
    assert damage(index) == ""
    with pytest.raises(StorageError, match="encrypted"):
        last(index, unproven=True)


def test_an_earlier_file_whose_creation_was_interrupted_is_no_damage(write):
    assert damage(write(NEW[:50], LOG)) == ""


def test_the_replay_skips_damage_before_its_position(write):
    assert last(write(changed(SECOND - 100, bytes(100))), SECOND) == "0-1-3"


@pytest.mark.parametrize(("newest", "is_damage"), [(NEW + NEXT, True), (NEW, False), (b"", False)])
def test_an_index_may_lack_only_a_file_without_transactions(write, newest, is_damage):
    index = write(LOG, newest)
    index.write_text("./relay.000001\n")
    assert bool(damage(index)) == is_damage


def test_a_file_that_the_index_lacks_is_found_after_an_unfinished_one(write):
    index = write(LOG, b"", NEW + NEXT + bytes(100))
    index.write_text("./relay.000001\n")
    assert damage(index).endswith("lacks relay.000003")


def test_an_empty_index_lacks_even_the_first_file(write):
    index = write(LOG)
    index.write_text("")
    assert damage(index).endswith("lacks relay.000001")
