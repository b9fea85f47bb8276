"""Which lock files have their pid cleared."""

import os

import pytest

from coord.agent.databases.postgres.server.lock_files import clear_reused_pid

SOCKET = ".s.PGSQL.5432.lock"


@pytest.mark.parametrize("name", ["postmaster.pid", SOCKET])
def test_only_the_pid_of_a_process_that_works_elsewhere_is_cleared(tmp_path, monkeypatch, name):
    file, rest = tmp_path / name, f"\n{tmp_path}\n1700000000\n5432\n"
    file.write_text(f"{os.getpid()}{rest}")
    monkeypatch.chdir(tmp_path)
    clear_reused_pid(file, tmp_path)
    assert file.read_text() == f"{os.getpid()}{rest}"
    monkeypatch.chdir("/")
    clear_reused_pid(file, tmp_path)
    assert file.read_text() == f"99999999{rest}"


@pytest.mark.parametrize("text", ["", "{}\n/\n1700000000\n"])
def test_the_socket_of_a_starting_or_another_server_is_left_alone(tmp_path, text):
    (file := tmp_path / SOCKET).write_text(text := text.format(os.getpid()))
    clear_reused_pid(file, tmp_path)
    assert file.read_text() == text
