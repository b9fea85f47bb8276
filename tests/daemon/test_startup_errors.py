"""A node that cannot start prints a remedy, and its exit code shows the kind of error."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

SAMPLE = (Path(__file__).parents[2] / "cluster.toml").read_text()


def start_node(folder: Path, config: str, node: str = "n1") -> tuple[int, str]:
    """Returns the exit code and stderr."""
    (folder / "cluster.toml").write_text(config)
    ended = subprocess.run(
        [sys.executable, "-m", "coord.daemon.main", "--config", "cluster.toml", "--node", node],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=100,
    )
    return ended.returncode, ended.stderr


def test_all_configuration_errors_are_reported_together(tmp_path: Path) -> None:
    wrong = SAMPLE.replace("[cluster]", "[cluster]\ncolour = 1", 1).replace(
        'http = "', 'htp = "', 1
    )
    code, output = start_node(tmp_path, wrong)
    assert code == 2
    assert "cluster.toml has 3 errors" in output
    assert "cluster.colour: unknown key" in output
    assert "did you mean 'http'?" in output


def test_an_unknown_node_name_lists_the_configured_ones(tmp_path: Path) -> None:
    code, output = start_node(tmp_path, SAMPLE, node="n9")
    assert code == 2
    assert "it has: n1, n2, n3" in output


@pytest.mark.parametrize("place", ["a-file", "/proc/nothing"])
def test_a_data_directory_that_cannot_be_used_is_named_with_the_remedy(
    tmp_path: Path, place: str
) -> None:
    (tmp_path / "a-file").touch()
    code, output = start_node(tmp_path, SAMPLE.replace('dir = "data"', f'dir = "{place}"'))
    assert code == 1
    assert f"{place}/n1 cannot be opened" in output
    assert "set storage.dir to another one" in output
