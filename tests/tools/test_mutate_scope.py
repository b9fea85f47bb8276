"""The scope of scripts/mutate keeps up with the code."""

from pathlib import Path

from tools.mutate import scope

ROOT = Path(__file__).parents[2]


def test_every_module_of_a_package_that_decides_is_mutated_or_excused():
    assert scope.unlisted(ROOT) == [], "add them to SOURCES or EXCUSED in tools/mutate/scope.py"


def test_a_new_module_needs_a_decision_unless_its_folder_is_listed(tmp_path):
    new = ["coord/agent/databases/postgres/replication/new.py", "coord/core/planning/new.py"]
    for name in (*new, "coord/node/vouching/new.py", "coord/engine/transport/new.py"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()
    assert scope.unlisted(tmp_path) == new


def test_the_scope_names_nothing_that_was_moved_or_deleted():
    patterns = scope.SOURCES + scope.EXCUSED + scope.PACKAGES + scope.TESTS
    assert [pattern for pattern in patterns if not scope.files(ROOT, [pattern])] == []
