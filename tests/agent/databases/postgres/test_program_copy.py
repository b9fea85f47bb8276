"""The copy from which PostgreSQL runs, while packages come and go."""

import os
from types import SimpleNamespace

import pytest

from coord.agent.databases.postgres.server import program_copy
from coord.agent.databases.postgres.server.program_copy import ProgramCopy
from coord.api.v1.types_pb2 import Group
from coord.wire.conditions import can_take_over


@pytest.fixture
def install(tmp_path):
    def install(name, build, text="#!/bin/sh\n"):
        file = tmp_path / "usr/lib/postgresql/17" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.unlink(missing_ok=True)
        file.write_text(text)
        os.utime(file, (build, build))
        return file

    (tmp_path / "usr/share/postgresql/17/extension").mkdir(parents=True)
    return install


@pytest.fixture
def copy(tmp_path, install, monkeypatch):
    monkeypatch.setattr(program_copy, "SPARE_BYTES", 0)
    server = install("bin/postgres", 1)
    install("lib/plpgsql.so", 1, "old")
    paths = {"data": tmp_path / "data", "state": tmp_path}
    settings = SimpleNamespace(**paths, owner=None, program=lambda _: server, as_account=tuple)
    return ProgramCopy(settings)


def libraries(copy):
    return copy.renew().parents[1] / "lib"


def test_an_update_is_used_from_the_first_start_after_it_is_unpacked(copy, install):
    library = libraries(copy) / "plpgsql.so"
    install("lib/plpgsql.so", 1, "old")
    assert not copy.follow_installation()
    install("lib/plpgsql.so", 2, "new")
    unpacked = install("bin/postgres.dpkg-new", 2)
    copy.renew()
    assert (copy.follow_installation(), library.read_text()) == (True, "old")
    unpacked.rename(unpacked.with_suffix(""))
    copy.renew()
    assert (copy.follow_installation(), library.read_text()) == (False, "new")


def test_a_language_is_added_only_in_the_version_of_the_server(copy, install):
    folder = libraries(copy)
    install("lib/plperl.so", 1, "old")
    assert not copy.follow_installation()
    install("lib/plpython3.so", 2)
    assert copy.follow_installation()
    assert not (folder / "plpython3.so").exists()
    install("lib/plperl.so", 2, "new")
    assert (folder / "plperl.so").read_text() == "old"


def test_an_extension_is_added_and_removed(copy, install):
    folder, file = libraries(copy), install("lib/vector.so", 5)
    assert not copy.follow_installation()
    assert (folder / "vector.so").exists()
    file.unlink()
    assert not copy.follow_installation()
    assert os.listdir(folder) == ["plpgsql.so"]


def test_only_a_reboot_renews_a_current_copy(copy, install, monkeypatch):
    (libraries(copy) / "plpgsql.so").write_text("lost")
    assert (libraries(copy) / "plpgsql.so").read_text() == "lost"
    monkeypatch.setattr(program_copy, "BOOT_ID", install("boot", 1))
    assert (libraries(copy) / "plpgsql.so").read_text() == "old"


@pytest.mark.parametrize(("spare", "status"), [(1 << 60, 0), (0, 1)])
def test_the_original_runs_if_no_copy_can(copy, install, monkeypatch, spare, status):
    monkeypatch.setattr(program_copy, "SPARE_BYTES", spare)
    server = install("bin/postgres", 1, f"#!/bin/sh\nexit {status}\n")
    assert copy.renew() == copy.renew() == server


def test_an_updated_standby_counts_only_if_it_has_a_copy():
    codes = ("update_not_in_use", "server_files_replaced")
    group = Group(members=[{"state": "live", "warning_details": [{"code": one}]} for one in codes])
    assert [can_take_over(member) for member in group.members] == [True, False]
