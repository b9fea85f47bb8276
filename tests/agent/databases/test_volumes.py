"""A database is unhealthy if any of its volumes cannot be written."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from coord.agent.databases.mysql.config.layout import written_directories
from coord.agent.databases.postgres.server.local import Server
from coord.agent.databases.storage.volumes import Volumes
from coord.system import SystemClock
from tests.support.requirements import unavailable
from tools.chaos.namespaces import build_namespace_prefix
from tools.polling import wait_for

FULL = Path("/proc")  # It has no blocks at all.


def test_a_volume_is_watched_from_when_it_appears_until_it_is_gone(tmp_path):
    link = tmp_path / "link"
    volumes = Volumes(lambda: [tmp_path, link], SystemClock())
    assert volumes.test() == ""
    link.symlink_to(FULL)
    assert f"are left for {link}" in wait_for(lambda: volumes.problem, "full")
    link.unlink()
    wait_for(lambda: not volumes.problem, "healthy")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("options", "problem"),
    [("size=100m,nr_inodes=5", "inodes are left"), ("size=100m,ro", "is read-only")],
)
@pytest.mark.needs("namespaces")
def test_free_space_alone_is_not_enough(tmp_path, options, problem):
    try:
        prefix = build_namespace_prefix()
    except OSError as error:
        unavailable(f"cannot create namespaces: {error}")
    program = (
        f"from coord.agent.databases.storage.volumes import *; print(why_unwritable('{tmp_path}'))"
    )
    script = f'mount -t tmpfs -o {options} none "$0" && exec "$@"'
    argv = (*prefix, "sh", "-c", script, tmp_path, sys.executable, "-c", program)
    done = subprocess.run(argv, capture_output=True, text=True)
    assert problem in done.stdout, done.stderr


@pytest.mark.parametrize(
    ("link", "watched"), [("pg_wal", True), ("pg_tblspc/16384", True), ("log", False)]
)
def test_the_volumes_of_postgres(tmp_path, link, watched):
    (tmp_path / "pg_tblspc").mkdir()
    (tmp_path / link).symlink_to(FULL)
    server = Server.__new__(Server)
    server.data = tmp_path
    assert bool(Volumes(server.directories, SystemClock()).test()) == watched


def test_the_volumes_of_mariadb_and_mysql(tmp_path):
    for name in ("shop/t.frm", "certificates/ca.pem"):
        (tmp_path / name).parent.mkdir()
        (tmp_path / name).touch()
    (tmp_path / "shop/t.isl").write_text("/tables/shop/t.ibd")
    options = {
        "log-bin": "/binlog/bin",
        "relay-log": "relay",
        "innodb-log-group-home-dir": "/redo",
        "innodb-undo-directory": "/undo",
        "innodb-directories": "/one;/two",
    }
    elsewhere = map(Path, ("/tables/shop", "/binlog", "/redo", "/undo", "/one", "/two"))
    assert set(written_directories(tmp_path, options)) == {*elsewhere, tmp_path / "shop"}


def test_a_database_can_need_more_free_space_than_usual(tmp_path):
    assert "disk is full" in Volumes(lambda: [tmp_path], SystemClock(), lambda: 1 << 60).test()


@pytest.mark.parametrize(
    ("size", "free", "warns"), [(50, 4, True), (50, 6, False), (500, 20, False)]
)
def test_a_volume_that_is_filling_up_causes_only_a_warning(
    tmp_path, monkeypatch, size, free, warns
):
    disk = os.statvfs_result((1 << 30, 1 << 30, size, free, free, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    volumes = Volumes(lambda: [tmp_path], SystemClock())
    assert volumes.test() == ""
    assert [one.code for one in volumes.warnings] == ["volume_space_low"] * warns
