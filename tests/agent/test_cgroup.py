"""An empty group proves that a program has ended. The groups are plain folders here."""

from pathlib import Path

import pytest

from coord.agent.process.cgroup import NOTE, emptied, left_empty, name_for


@pytest.fixture
def group(tmp_path: Path) -> Path:
    folder = tmp_path / "group"
    folder.mkdir()
    (folder / "cgroup.kill").touch()
    return folder


def test_what_is_left_is_killed_and_the_kernel_says_when_it_has_ended(group: Path) -> None:
    (group / "cgroup.events").write_text("populated 1\nfrozen 0\n")
    assert not emptied(group, timeout_ms=20)
    assert (group / "cgroup.kill").read_text() == "1"
    (group / "cgroup.events").write_text("populated 0\nfrozen 0\n")
    assert emptied(group)


def test_a_group_that_is_gone_was_empty_but_none_at_all_says_nothing(tmp_path: Path) -> None:
    assert not left_empty(tmp_path)
    (tmp_path / NOTE).write_text(str(tmp_path / name_for(tmp_path)))
    assert not left_empty(tmp_path), "no hierarchy is mounted here"
    (tmp_path / "cgroup.controllers").touch()
    assert left_empty(tmp_path)


def test_a_copied_or_truncated_note_kills_and_proves_nothing(tmp_path, group):
    (group / "cgroup.events").write_text("populated 0\n")
    for note in (str(group), ""):
        (tmp_path / NOTE).write_text(note)
        assert not left_empty(tmp_path)
    assert not (group / "cgroup.kill").read_text()
