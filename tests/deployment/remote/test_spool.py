"""A backup's dump does not wait for the link, and leaves room on the host's disks."""

import io
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from coord.sqldump import spool
from tools.polling import wait_for

CONTENT = bytes(range(100))
BLOCKED, NOT_BLOCKED = ["echo", "1"], ["true"]


@pytest.fixture
def disk(monkeypatch):
    disk = SimpleNamespace(total=10 << 30, free=5 << 30)
    monkeypatch.setattr(spool.shutil, "disk_usage", lambda _: disk)
    monkeypatch.setattr(spool, "PART_BYTES", 8)
    return disk


@pytest.mark.slow
def test_the_dump_ends_before_anything_is_sent(tmp_path):
    if spool.room(str(tmp_path), spool.PART_BYTES) < 1.1:
        pytest.skip("needs free disk space")
    content = os.urandom(4 * spool.PART_BYTES + 1)
    command = [sys.executable, "-I", spool.__file__, tmp_path / "missing", tmp_path, *BLOCKED]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdin.write(content)
        assert not list(tmp_path.iterdir())
        assert process.communicate()[0] == content
    assert process.returncode == 0


def test_without_room_it_waits_for_the_link_unless_a_session_waits(disk, tmp_path):
    disk.free = 1 << 30
    buffer, source, target = spool.Spool([str(tmp_path)], 100), io.BytesIO(CONTENT), io.BytesIO()
    with ThreadPoolExecutor() as pool:
        pool.submit(buffer.receive, source)
        try:
            assert "waits for a lock" in wait_for(lambda: buffer.why_give_up(BLOCKED))
            wait_for(lambda: buffer._had_no_room)
            assert not buffer.why_give_up(NOT_BLOCKED)
            assert source.tell() == 2 * spool.PART_BYTES
        finally:
            buffer.send(target)
    assert target.getvalue() == CONTENT


def test_it_gives_up_its_space_when_the_database_needs_it(disk, tmp_path):
    buffer, target = spool.Spool([str(tmp_path)], 100), io.BytesIO()
    buffer.receive(io.BytesIO(CONTENT))
    assert not buffer.why_give_up(BLOCKED)
    disk.free = 1 << 29
    assert "filling up" in buffer.why_give_up(NOT_BLOCKED)
    buffer.send(target)
    assert target.getvalue() == CONTENT
    assert not buffer.why_give_up(BLOCKED)
