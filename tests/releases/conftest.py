import tarfile
from pathlib import Path

import pytest


@pytest.fixture
def previous_release(tmp_path):
    """A directory with the previous release's `coord` package."""
    with tarfile.open(Path(__file__).parent / "previous/coord.tar.xz") as archive:
        archive.extractall(tmp_path / "previous", filter="data")
    return tmp_path / "previous"
