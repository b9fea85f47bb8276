import tarfile
from pathlib import Path

import pytest


@pytest.fixture
def previous_release(tmp_path):
    """A directory with the previous release's `coord` package."""
    with tarfile.open(Path(__file__).parent / "previous/coord.tar.xz") as archive:
        # Debian 12 has Python 3.11.2, whose tarfile has no filters.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path / "previous")
    return tmp_path / "previous"
