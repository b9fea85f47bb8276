"""The examples and manual pages of a release's SDKs in `sdk/`, with an archive per language."""

import io
import re
import subprocess
import tarfile
from pathlib import Path

from tests.support.releases.programs import pack_sources
from tests.support.releases.recordings import RECORDED
from tests.support.requirements import ROOT

SOURCES = {
    "java": ("sdk/java/README.md", "sdk/java/example", "docs/how-to/java.md"),
    "node": (
        "sdk/node/README.md",
        "sdk/node/examples",
        "examples/javascript/service.js",
        "docs/how-to/other-languages.md",
    ),
}
"""By language, the files and folders that users copy programs from."""


def _archive(folder: Path, language: str) -> Path:
    return folder / f"{language}-programs.tar.xz"


def _read_tar(data: bytes) -> dict[str, str]:
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        files = (one for one in archive if one.isfile())
        return {one.name: archive.extractfile(one).read().decode() for one in files}


def record_sdk_programs(commit: str, language: str) -> None:
    """It reads the commit, so that the results of builds stay out."""
    committed = subprocess.check_output(["git", "archive", commit, *SOURCES[language]], cwd=ROOT)
    _archive(RECORDED / commit, language).write_bytes(pack_sources(_read_tar(committed)))


def read_sdk_programs(release, language: str) -> dict[str, str]:
    """The text of each file, by its path in the release's checkout."""
    return _read_tar(_archive(release.folder, language).read_bytes())


def code_blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.M | re.S)
