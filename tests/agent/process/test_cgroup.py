"""An empty cgroup proves that a program has exited. Plain directories stand in for cgroups."""

from pathlib import Path

import pytest

from coord.agent.process.cgroup import PATH_FILE, kill_and_wait, kill_leftovers, name_for


@pytest.fixture
def group(tmp_path: Path) -> Path:
    folder = tmp_path / "group"
    folder.mkdir()
    (folder / "cgroup.kill").touch()
    return folder


def test_leftover_processes_are_killed_and_awaited(group: Path) -> None:
    (group / "cgroup.events").write_text("populated 1\nfrozen 0\n")
    assert not kill_and_wait(group, timeout_ms=20)
    assert (group / "cgroup.kill").read_text() == "1"
    (group / "cgroup.events").write_text("populated 0\nfrozen 0\n")
    assert kill_and_wait(group)


def test_a_removed_cgroup_counts_as_empty_but_a_missing_hierarchy_does_not(tmp_path: Path) -> None:
    assert not kill_leftovers(tmp_path)
    (tmp_path / PATH_FILE).write_text(str(tmp_path / name_for(tmp_path)))
    assert not kill_leftovers(tmp_path), "no hierarchy is mounted here"
    (tmp_path / "cgroup.controllers").touch()
    assert kill_leftovers(tmp_path)


def test_a_copied_or_truncated_path_file_kills_nothing_and_proves_nothing(tmp_path, group):
    (group / "cgroup.events").write_text("populated 0\n")
    for path in (str(group), ""):
        (tmp_path / PATH_FILE).write_text(path)
        assert not kill_leftovers(tmp_path)
    assert not (group / "cgroup.kill").read_text()
