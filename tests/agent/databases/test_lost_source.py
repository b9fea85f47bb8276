"""Which connections get keepalive probes while a `clone_command` runs."""

import asyncio
import socket
import subprocess
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from coord.agent.databases.storage import data_directory, lost_source
from coord.errors import Unavailable
from coord.system import descriptors
from tests.support.waiting import until


def ends_by_itself(connection):
    probes = connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    timeout_ms = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
    return bool(probes) and 0 < timeout_ms <= 30_000


async def test_only_the_commands_connections_to_its_source_are_watched(tmp_path, monkeypatch):
    monkeypatch.setattr(lost_source, "CYCLE_S", 0.01)
    with ExitStack() as stack:

        def connect(host):
            server = stack.enter_context(socket.create_server((host, 0)))
            return stack.enter_context(socket.create_connection(server.getsockname()))

        def start(target, *connections):
            process = subprocess.Popen(
                ["/bin/sleep", "600"],
                env={"TARGET": target},
                pass_fds=[one.fileno() for one in connections],
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        unconnected, elsewhere = stack.enter_context(socket.socket()), connect("127.0.0.2")
        foreign, first, later = (connect("127.0.0.1") for _ in range(3))
        start(f"{tmp_path}/other", foreign)
        command = start(str(tmp_path), unconnected, elsewhere, first)
        try:
            socket.close(descriptors.duplicate(command.pid, first.fileno()))
        except OSError as error:
            pytest.skip(f"this machine does not copy another process's descriptors: {error}")

        watching = asyncio.create_task(lost_source.watch_source("127.0.0.1", f"TARGET={tmp_path}"))
        stack.callback(watching.cancel)
        await until(lambda: ends_by_itself(first))
        start(str(tmp_path), later)
        await until(lambda: ends_by_itself(later))
        assert not ends_by_itself(elsewhere)
        assert not ends_by_itself(foreign)


async def test_the_watch_finds_the_clone_command_and_ends_with_it(tmp_path, monkeypatch):
    watches, before = [], asyncio.all_tasks()

    async def watch_source(host, variable):
        watches.append((host, variable))
        await asyncio.Event().wait()

    async def run_tool(processes, argv, variables):
        await until(lambda: watches)
        [(host, variable)] = watches
        assert host == "db-a"
        assert variable in [f"{name}={value}" for name, value in variables.items()]
        return Mock(succeeded=False)

    monkeypatch.setattr(data_directory, "watch_source", watch_source)
    monkeypatch.setattr(data_directory, "run_tool", run_tool)
    settings = Mock(clone_command=("copy",), remote_role="r", as_account=lambda argv: argv)
    directory = data_directory.DataDirectory(settings, data_directory.POSTGRES)
    with pytest.raises(Unavailable, match="clone_command copy"):
        await directory.run_clone_command(None, tmp_path, "db-a:5432", {})
    await until(lambda: asyncio.all_tasks() <= before)
