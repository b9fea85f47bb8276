"""The earlier releases that this one is tested against. record.py wrote their files."""

import tarfile
from dataclasses import dataclass
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet

from coord.core.levels import RECORDED_LEVEL

RECORDED = Path(__file__).parents[2] / "releases/recorded"


@dataclass(frozen=True)
class Release:
    commit: str
    level: int
    """Its FEATURE_LEVEL."""

    @property
    def folder(self) -> Path:
        return RECORDED / self.commit

    @property
    def public_names(self) -> list[str]:
        """The Python names that it made public, each as "module:name"."""
        return (self.folder / "public-names.txt").read_text().split()

    @property
    def proto_files(self) -> list[FileDescriptorProto]:
        return list(FileDescriptorSet.FromString((self.folder / "formats.binpb").read_bytes()).file)

    @property
    def level_in_state(self) -> int:
        """`State.feature_level` in a cluster that has a node of this release."""
        return self.level if self.level >= RECORDED_LEVEL else 0

    def unpack(self, directory: Path) -> Path:
        """Puts the release's `coord` package into `directory`."""
        with tarfile.open(self.folder / "coord.tar.xz") as archive:
            # Debian 12 has Python 3.11.2, whose tarfile has no filters.
            archive.extraction_filter = getattr(tarfile, "data_filter", None)
            archive.extractall(directory)
        return directory


RELEASES = (Release("fb46382", level=2), Release("86be2ee", level=5), Release("546d071", level=8))
"""Oldest first."""


def releases_below(level: int) -> pytest.MarkDecorator:
    """Limits a test to the releases that lack this feature level."""
    older = [release for release in RELEASES if release.level < level]
    return pytest.mark.parametrize("release", older, indirect=True, ids=lambda one: one.commit)
