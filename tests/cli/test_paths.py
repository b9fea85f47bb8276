"""Commands that cannot use `-` or a pipe refuse it, and replace only regular files."""

import os
from pathlib import Path

import pytest

from coord.config.certs import create_authority, issue
from coord.system.files import write_atomically


@pytest.mark.parametrize(
    "line", ["service backup db -", "service restore db pipe", "certs init --dir -", "recover -"]
)
def test_a_stream_is_refused(coordctl, line):
    os.mkfifo("pipe")
    result = coordctl(*line.split())
    assert (result.exit_code, os.listdir()) == (2, ["pipe"])
    assert "Invalid value" in result.stderr


def test_a_pipe_is_never_replaced():
    os.mkfifo("pipe")
    with pytest.raises(OSError, match="Not a regular file"):
        write_atomically("pipe", b"")


def test_a_rotation_keeps_links_and_its_end_can_be_repeated(coordctl):
    files = [create_authority(Path("certs")), *issue(Path("certs"), "n1")]
    for file in files:
        file.symlink_to(file.rename(file.name).absolute())
    before = {file.read_bytes() for file in files}
    for line in ("rotate", "renew --all", "retire", "retire"):
        assert coordctl("certs", *line.split(), "--dir", "certs").exit_code == 0
    assert all(file.is_symlink() and file.read_bytes() not in before for file in files)
