"""coord.fencing.files: files, and objects in stores that write conditionally."""

import fcntl
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import ANY, Mock, call

import pytest

from coord.errors import CoordError, StaleTerm, Unavailable
from coord.fencing.files import FileGuard, ObjectGuard


def test_a_file_keeps_what_the_newest_primary_wrote(tmp_path: Path) -> None:
    old, new = FileGuard(tmp_path / "state"), FileGuard(tmp_path / "state")
    old.write(7, b"first")
    old.write(7, b"second")
    new.write(8, b"third")
    with pytest.raises(StaleTerm, match="refuses term 7"):
        old.write(7, b"late")
    assert old.path.read_bytes() == b"third"


def test_advance_fences_off_the_old_primary(tmp_path: Path) -> None:
    guard = FileGuard(tmp_path / "state")
    guard.advance(8)
    with pytest.raises(StaleTerm):
        guard.write(7, b"late")
    assert not guard.path.exists()


def test_nothing_is_left_beside_the_file_but_lock_and_mark(tmp_path: Path) -> None:
    guard = FileGuard(tmp_path / "state")
    for term in (7, 8, 7, 9):
        if term >= 8 or not guard.path.exists():
            guard.write(term, b"x")
        else:
            with pytest.raises(StaleTerm):
                guard.write(term, b"x")
    names = sorted(path.name for path in tmp_path.iterdir())
    assert names == [".state.lock", ".state.term-00000000000000000009", "state"]


def test_a_mark_that_a_crash_left_behind_does_no_harm(tmp_path: Path) -> None:
    guard = FileGuard(tmp_path / "state")
    guard.advance(8)
    (tmp_path / ".state.term-00000000000000000005").touch()
    with pytest.raises(StaleTerm):
        guard.write(7, b"late")


def test_writers_at_the_same_time_never_bring_an_older_term_back(tmp_path: Path) -> None:
    path = tmp_path / "state"
    FileGuard(path).write(1, b"1")
    seen = []

    def write(term: int) -> None:
        guard = FileGuard(path)
        for _ in range(10):
            try:
                guard.write(term, str(term).encode())
            except StaleTerm:
                return
            seen.append(int(path.read_bytes()) >= term)

    writers = [threading.Thread(target=write, args=(term,)) for term in (2, 3, 4)]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    assert all(seen)
    assert path.read_bytes() == b"4"


class Store:
    """An in-memory object store. `before_put` simulates a concurrent writer."""

    def __init__(self) -> None:
        self.objects: dict[str, tuple[int, int, bytes]] = {}
        self.before_put: Callable[[], None] = lambda: None

    def look(self, name: str) -> tuple[str, int] | None:
        stored = self.objects.get(name)
        return stored and (str(stored[0]), stored[1])

    def put(self, name: str, data: bytes, term: int, expected: str | None) -> bool:
        self.before_put()
        version = self.objects[name][0] if name in self.objects else None
        if expected != (None if version is None else str(version)):
            return False
        self.objects[name] = ((version or 0) + 1, term, data)
        return True


def test_an_object_keeps_what_the_newest_primary_wrote() -> None:
    store = Store()
    guard = ObjectGuard(store, "state")
    guard.write(7, b"first")
    guard.write(8, b"second")
    with pytest.raises(StaleTerm):
        guard.write(7, b"late")
    assert store.objects["state"][2] == b"second"


def test_a_newer_write_between_check_and_put_is_detected() -> None:
    store = Store()
    guard = ObjectGuard(store, "state")

    def newer() -> None:
        store.before_put = lambda: None
        guard.write(8, b"newer")

    store.before_put = newer
    with pytest.raises(StaleTerm):
        guard.write(7, b"late")
    assert store.objects["state"][2] == b"newer"


def test_conditional_writes_are_retried_a_limited_number_of_times() -> None:
    store = Store()
    store.put = lambda *_: False  # type: ignore[method-assign]
    with pytest.raises(Unavailable, match="in a row"):
        ObjectGuard(store, "state").write(7, b"")


@pytest.mark.slow
def test_threads_of_one_term_write_whole_versions(tmp_path):
    guard, versions = FileGuard(tmp_path / "state"), [b"a" * 100_000, b"b"]

    def write(data):
        guard.write(7, data)
        return guard.path.read_bytes()

    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(write, versions * 30)) <= set(versions)


def test_mode_and_owner_are_kept(tmp_path):
    path = tmp_path / "state"
    path.touch(0o640)
    if os.geteuid() == 0:
        os.chown(path, 1234, 5678)
    before = path.stat()
    FileGuard(path).write(7, b"secret")
    for after in (path.stat(), (tmp_path / ".state.lock").stat()):
        assert after.st_mode == before.st_mode
        assert (after.st_uid, after.st_gid) == (before.st_uid, before.st_gid)


def test_a_symlink_is_followed_and_shares_the_term_of_its_target(tmp_path):
    link, target = tmp_path / "link", tmp_path / "state"
    link.symlink_to(target)
    (tmp_path / f".link.term-{8:020d}").touch()  # As the first build of 0.1.0 stored it.
    with pytest.raises(StaleTerm):
        FileGuard(link).write(7, b"late")
    FileGuard(link).write(8, b"new")
    with pytest.raises(StaleTerm):
        FileGuard(target).write(7, b"late")
    assert link.is_symlink()
    assert target.read_bytes() == b"new"


def test_a_new_term_removes_only_its_own_files_leftovers(tmp_path):
    (tmp_path / ".state.new-6-123").touch()
    FileGuard(tmp_path / "state.term-1").advance(9)
    FileGuard(tmp_path / "state").advance(7)
    assert not (tmp_path / ".state.new-6-123").exists()
    assert len(list(tmp_path.iterdir())) == 4


def test_advancing_an_object_keeps_the_old_primarys_last_write():
    store = Store()
    guard = ObjectGuard(store, "state")
    guard.write(7, b"first")

    def old_primary():
        store.before_put = lambda: None
        guard.write(7, b"last")

    store.before_put = old_primary
    assert guard.advance(8, lambda: store.objects["state"][2]) == b"last"
    assert store.objects["state"][1:] == (8, b"last")


def test_a_version_that_ignores_the_term_is_reported():
    store = Store()
    store.look, store.put = lambda _: ("content hash", 7), lambda *_: True
    with pytest.raises(CoordError, match="version did not change"):
        ObjectGuard(store, "state").write(8, b"same content")


@pytest.mark.parametrize("step", ["touch", "unlink", "replace"])
@pytest.mark.parametrize("other_term", [7, 8])
def test_a_writer_is_overtaken_before_each_of_its_steps(tmp_path, monkeypatch, step, other_term):
    def overtaken(*arguments, **options):
        monkeypatch.undo()
        guard.write(other_term, b"other")
        return getattr(Path, step)(*arguments, **options)

    guard = FileGuard(tmp_path / "state")
    guard.advance(6)
    (tmp_path / ".state.new-6-1").touch()
    monkeypatch.setattr(Path, step, overtaken)
    with pytest.raises(StaleTerm, match=str(guard.path)) if other_term > 7 else nullcontext():
        guard.write(7, b"own")
    assert guard.path.read_bytes() == (b"other" if other_term > 7 else b"own")


@pytest.mark.parametrize("leftover", ["new-6-1", "term-6"])
def test_only_an_unfinished_file_of_another_user_is_waited_for(tmp_path, monkeypatch, leftover):
    (tmp_path / f".state.{leftover}").touch()
    with monkeypatch.context() as patch:
        patch.setattr(Path, "unlink", Mock(side_effect=PermissionError))
        patch.setattr(fcntl, "flock", flock := Mock(wraps=fcntl.flock))
        FileGuard(tmp_path / "state").advance(7)
    assert (call(ANY, fcntl.LOCK_EX) in flock.mock_calls) == leftover.startswith("new")


def test_a_known_term_costs_only_one_sync_of_the_directory(tmp_path, monkeypatch):
    guard = FileGuard(tmp_path / "state")
    guard.advance(7)
    monkeypatch.setattr("coord.fencing.files.sync_path", sync := Mock())
    guard.write(7, b"x")
    assert sync.call_args_list.count(call(tmp_path)) == 1
