"""A fake node that returns canned responses over real gRPC, and a coordctl runner."""

import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tests.support.cli.fake_node import FakeNode

GOLDEN = Path(__file__).parent / "golden"


@pytest.fixture
def golden() -> Callable[[str, str], None]:
    """Compare output with golden/NAME.txt. `REWRITE_GOLDEN=1 pytest tests/cli` regenerates the
    files; review their diff like code."""

    def compare(name: str, output: str) -> None:
        file = GOLDEN / f"{name}.txt"
        if os.environ.get("REWRITE_GOLDEN"):
            file.write_text(output)
        assert output == file.read_text()
        assert max(map(len, output.splitlines())) <= 100

    return compare


@pytest.fixture
def node() -> Iterator[FakeNode]:
    fake = FakeNode()
    yield fake
    fake.stop()


@pytest.fixture
def second_node() -> Iterator[FakeNode]:
    fake = FakeNode()
    yield fake
    fake.stop()


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    """Isolate from any cluster.toml and COORD_* variables, and use UTC."""
    for name in [name for name in os.environ if name.startswith("COORD_")]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.fixture
def coordctl(node: FakeNode) -> Callable[..., Result]:
    """Runs a command line against `node`, unless it names other endpoints."""
    from coord.cli.main import cli

    def run(*args: str, **settings: Any) -> Result:
        env = {"COORD_ENDPOINTS": node.endpoint, **settings.pop("env", {})}
        return CliRunner().invoke(cli, args, env=env, prog_name="coordctl", **settings)

    return run
