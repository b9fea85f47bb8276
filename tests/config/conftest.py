"""Configuration files in a temporary folder."""

from collections.abc import Callable
from pathlib import Path

import pytest

from coord.config import Config, load

BASE = """\
[cluster]
name = "test"
[[node]]
name = "n1"
peer = "127.0.0.1:1"
api = "127.0.0.1:2"
http = "127.0.0.1:3"
[[node]]
name = "n2"
peer = "127.0.0.1:4"
api = "127.0.0.1:5"
http = "127.0.0.1:6"
[[node]]
name = "n3"
peer = "127.0.0.1:7"
api = "127.0.0.1:8"
http = "127.0.0.1:9"
[security]
insecure = true
"""
"""The smallest valid file. Text that a test appends starts at line 20."""


@pytest.fixture
def load_config(tmp_path: Path) -> Callable[..., Config]:
    """`load_config(more, old, new, ...)` loads BASE + `more`, with each `old` replaced by `new`."""

    def load_text(more: str = "", *changes: str) -> Config:
        text = BASE + more
        for old, new in zip(changes[::2], changes[1::2], strict=True):
            assert old in text
            text = text.replace(old, new)
        file = tmp_path / "cluster.toml"
        file.write_text(text)
        return load(file)

    return load_text
