"""Which pid files and lock files count as those of a running server."""

import os
import shutil
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from coord.agent.databases.storage.data_directory import DataDirectoryLock
from coord.agent.databases.storage.lock_files import clear_stale_pids
from coord.agent.process.procfs import alive
from coord.system import process_start_time

PID, OWN_LOCK, OUTER_LOCK = FILES = ("data/pid", "data/socket.lock", "socket.lock")


@pytest.fixture(autouse=True)
def data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


@pytest.fixture
def start(tmp_path, monkeypatch):
    """A search of all processes finds only these, and not the servers of other tests."""
    pids, listdir = [], os.listdir
    monkeypatch.setattr(os, "listdir", lambda path: pids if path == "/proc" else listdir(path))

    def start(name, directory):
        (program := tmp_path / name).symlink_to(shutil.which("sh"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = subprocess.Popen([program, "-c", "echo; read x"], cwd=directory, **pipes)
        stack.enter_context(process).stdout.readline()
        pids.append(str(process.pid))
        return process.pid

    with ExitStack() as stack:
        yield start


@pytest.fixture
def thread():
    with ThreadPoolExecutor(1) as pool:
        yield pool.submit(threading.get_native_id).result()


def cleared(text):
    """Writes the text to all files, and returns those in which the number is then replaced."""
    for name in FILES:
        Path(name).write_text(text)
    clear_stale_pids(Path(PID), [Path("data/socket"), Path("socket")])
    changed = tuple(name for name in FILES if Path(name).read_text() != text)
    for name in changed:
        assert Path(name).read_text() == "99999999\n" + text.partition("\n")[2]
    return changed


def test_a_number_that_is_not_a_servers_is_cleared(start, thread):
    for pid in (start("haproxy", "/"), thread, -thread, 5_000_000):
        assert cleared(f"{pid}\n/\n1700000000\n") == FILES


def test_a_running_server_keeps_its_files(start, data):
    pid = start("postgres", data)
    assert cleared(f"{pid}\n{data}\n") == cleared(f"-{pid}\n") == ()


def test_a_server_on_other_data_keeps_only_what_may_be_its_own(start, data):
    pid = start("mysqld", "/")
    assert cleared(f"{pid}\n") == (PID, OWN_LOCK)
    assert cleared(f"{pid}\n{data}\n") == FILES


@pytest.mark.parametrize("text", ["", "\0" * 90], ids=["empty", "zeroed"])
def test_a_file_without_a_number_is_cleared_unless_a_server_runs(start, data, text):
    start("bash", data)
    start("mysqld", "/")
    assert cleared(text) == FILES
    start("postgres", data)
    assert cleared(text) == ()


def test_nothing_is_cleared_while_an_unseen_server_listens():
    with socket.create_server("socket", family=socket.AF_UNIX):
        assert cleared("5000000\n") == ()


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_a_link_is_not_followed(tmp_path, link):
    (other := tmp_path / "other").write_text("5000000\n")
    link(other, PID)
    clear_stale_pids(Path(PID), [])
    assert other.read_text() == "5000000\n"


@pytest.mark.parametrize(("name", "runs"), [("haproxy", False), ("mariadbd", True)])
def test_the_name_decides_if_the_directory_is_hidden(start, data, monkeypatch, name, runs):
    def deny(*paths):
        raise PermissionError

    Path(PID).write_text(f"{start(name, '/')}\n")
    monkeypatch.setattr(os.path, "samefile", deny)
    assert DataDirectoryLock(data, "pid").server_runs() == runs


def test_an_agent_that_works_in_the_data_directory_is_no_server(data, thread, monkeypatch):
    monkeypatch.chdir(data)
    for pid in (os.getpid(), thread):
        (data / "pid").write_text(f"{pid}\n")
        assert not DataDirectoryLock(data, "pid").server_runs()


def test_a_process_whose_number_a_thread_has_got_is_gone(thread):
    assert alive(thread, process_start_time(thread) - 1) is False
    assert alive(thread, process_start_time(thread)) is not False
