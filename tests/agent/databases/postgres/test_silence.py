"""When the silence of a WAL client counts during a shutdown."""

import asyncio
import os
import signal
import socket
import struct
import subprocess
from contextlib import ExitStack
from itertools import chain, count, repeat
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.postgres.replication import silent_clients
from coord.agent.databases.postgres.replication.silent_clients import (
    Completion,
    Sender,
    Silence,
    SilentClients,
)
from coord.agent.databases.postgres.server.local import PID_FILE
from coord.agent.databases.sessions.socket_queues import Flow, tcp_flows, unix_queued
from coord.agent.databases.signs import Signs
from coord.agent.databases.storage.data_directory import POSTGRES
from coord.errors import StorageError
from tools.polling import eventually, wait_for


def silent_at(observe, checkpoint_ms=60_000):
    silence = Silence(0, observe(0), checkpointed=False)
    times = range(0, 20_000, 100)
    late = (t for t in times if silence.is_too_long(t, observe(t), checkpointed=t >= checkpoint_ms))
    return next(late, None)


def test_a_client_with_nothing_to_answer_has_time_from_the_checkpoint_on():
    assert silent_at(lambda _: Sender(Flow())) is None
    assert silent_at(lambda _: Sender(Flow()), checkpoint_ms=7000) == 9000


def test_the_earlier_work_of_an_idle_sender_is_not_taken_for_polling():
    assert silent_at(lambda _: Sender(Flow(), segments_read=500)) is None


def test_a_client_is_awaited_for_as_long_as_it_reads_or_answers():
    assert silent_at(lambda now: Sender(Flow(queued=99 - min(now, 9000) // 1500))) == 11_000
    assert silent_at(lambda now: Sender(Flow(transferred=now // 1500)), 0) is None


def polling(now):
    return Sender(Flow(), now, frozenset({"1"}))


def test_a_sender_that_works_is_not_taken_for_one_that_polls():
    def decoding(now):
        return Sender(Flow(), now / 5000, frozenset({str(now // 5000)}))

    assert silent_at(decoding) is None
    assert silent_at(lambda now: decoding(now) if now < 6000 else polling(now)) == 7000
    assert silent_at(lambda _: Sender(Flow(), waits_for_disk=True), 0) is None


def test_a_sender_that_reads_a_large_transaction_back_waits_only_if_it_has_output():
    files = frozenset({"pg_replslot/cdc/xid-729-lsn-0-3000000.spill"})
    assert silent_at(lambda now: Sender(Flow(), now, files)) is None
    assert silent_at(lambda now: Sender(Flow(queued=99), now, files)) == 2000


def test_a_sender_that_opens_the_same_files_by_turns_is_polling():
    def alternating(now):
        return Sender(Flow(), now, frozenset({str(now // 100 % 2)}))

    assert silent_at(alternating) == 2100
    assert late_at(alternating) == 2200


def late_at(observe, checkpoint_ms=60_000):
    completion, times = Completion(observe(0)), range(0, 20_000, 100)
    late = (
        t for t in times if completion.is_too_long(t, observe(t), checkpointed=t >= checkpoint_ms)
    )
    return next(late, None)


def answering(now):
    """A keepalive is on its way in every other observation."""
    return Flow(now % 200, now, now % 200)


def test_answers_do_not_count_once_everything_is_sent():
    assert late_at(lambda now: Sender(answering(now))) is None
    assert late_at(lambda now: Sender(answering(now)), checkpoint_ms=7000) == 9000
    assert late_at(lambda now: Sender(answering(now), max(0, now - 4900))) == 7000
    assert late_at(lambda now: Sender(Flow(50_000 + now, now)), 0) == 2000, "it never reads"


def test_a_client_that_still_receives_is_not_late():
    assert late_at(lambda now: Sender(Flow(50_000, now, 50_000), now), 0) is None
    assert late_at(lambda now: Sender(Flow(50_000 - min(now, 9000) // 1500)), 0) == 11_100
    assert (
        late_at(lambda now: Sender(answering(now), now / 1000, frozenset({str(now // 1000)})))
        is None
    )
    assert late_at(lambda now: Sender(answering(now), waits_for_disk=True), 0) is None


async def test_a_member_that_answers_is_never_late(monkeypatch):
    signalled, clock = [], Mock(node_ms=count(step=500).__next__)
    statuses = ["stopping"] * 20 + ["gone"]
    monkeypatch.setattr(silent_clients, "POLL_S", 0)
    monkeypatch.setattr(silent_clients, "server_status", Mock(side_effect=statuses))
    monkeypatch.setattr(silent_clients, "_terminate", signalled.append)
    clients = SilentClients(Mock(), clock, Mock(), lambda: {1}, Signs())
    clients._titles = lambda: {1: b"", 2: b""}
    clients._read_senders = lambda: dict.fromkeys((1, 2), Sender(Flow(0, clock.node_ms())))
    await clients._watch_shutdown()
    assert set(signalled) == {2}


async def test_a_silent_member_is_ended_after_the_checkpoint_and_signalled_until_it_exits(
    monkeypatch,
):
    signalled, clock = [], Mock(node_ms=count(step=500).__next__)
    monkeypatch.setattr(silent_clients, "POLL_S", 0)
    monkeypatch.setattr(silent_clients, "server_status", Mock(side_effect=["stopping"] * 8 + [""]))
    monkeypatch.setattr(silent_clients, "_terminate", signalled.append)
    clients = SilentClients(Mock(), clock, AsyncMock(return_value=set()), lambda: {1}, Signs())
    clients._titles = lambda: {1: b""}
    clients._read_senders = lambda: {1: Sender(Flow(queued=len(signalled)))}  # It sends an error.
    await clients._watch_shutdown()
    assert signalled == [1] * 4


async def test_each_sender_has_a_time_of_its_own(monkeypatch):
    signalled, clock = [], Mock(node_ms=count(step=500).__next__)
    monkeypatch.setattr(silent_clients, "POLL_S", 0)
    monkeypatch.setattr(silent_clients, "server_status", Mock(side_effect=["stopping"] * 20 + [""]))
    monkeypatch.setattr(silent_clients, "_terminate", signalled.append)
    clients = SilentClients(Mock(), clock, Mock(), set, Signs())
    clients._titles = lambda: dict.fromkeys((1, 2), b"")
    clients._read_senders = lambda: {
        1: Sender(Flow(50_000, clock.node_ms(), 50_000)),
        2: Sender(Flow(0, clock.node_ms())),
        3: Sender(Flow(0, clock.node_ms())),  # Its process id is no longer a sender's.
    }
    await clients._watch_shutdown()
    assert set(signalled) == {2}


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_UNIX])
def test_each_read_of_a_local_client_is_seen(tmp_path, family):
    with socket.socket(family) as listener, socket.socket(family) as client:
        listener.bind(str(tmp_path / "s") if family == socket.AF_UNIX else ("127.0.0.1", 0))
        listener.listen()
        client.connect(listener.getsockname())
        with listener.accept()[0] as server:

            def queued():
                if family == socket.AF_UNIX:
                    return unix_queued({os.fstat(server.fileno()).st_ino})
                return tcp_flows(listener.getsockname()[1])[client.getsockname()[1]].queued

            server.sendall(bytes(100))
            wait_for(lambda: queued() == 100)
            client.recv(30)
            assert queued() == 70


@pytest.fixture
def senders():
    """Processes that stand in for WAL senders: each one's id and title, and the server's port."""
    with socket.create_server(("127.0.0.1", 0)) as listener, ExitStack() as stack:
        found = {"exited": (2**22 + 1, b"[local]")}  # No process has so high an id.
        for name in ("silent", "needed", "idle", "silent on a Unix socket"):
            if "Unix" in name:
                (client, server), title = socket.socketpair(), b"[local]"
            else:
                client = socket.create_connection(listener.getsockname())
                server, title = listener.accept()[0], b"127.0.0.1(%d)" % client.getsockname()[1]
            stack.enter_context(client)
            stack.enter_context(server)
            if name != "idle":
                server.sendall(bytes(100))
            process = stack.enter_context(subprocess.Popen(["cat"], stdin=server))
            stack.callback(process.kill)
            found[name] = process.pid, title
        yield found, listener.getsockname()[1]


async def test_a_shutdown_ends_only_the_senders_that_it_waits_for_in_vain(
    senders, monkeypatch, tmp_path
):
    found, port = senders
    names = {pid: name for name, (pid, _) in found.items()}
    server = Mock(settings=Mock(port=port), data=tmp_path)
    status, signalled = Mock(return_value="ready"), []
    (tmp_path / POSTGRES.marker).parent.mkdir(exist_ok=True)
    (tmp_path / POSTGRES.marker).touch()
    control = Mock(is_shut_down=False)
    server.require_control.side_effect = chain([StorageError("torn read")], repeat(control))
    monkeypatch.setattr(silent_clients, "POLL_S", 0.001)
    monkeypatch.setattr(silent_clients, "server_status", status)
    monkeypatch.setattr(silent_clients, "postmaster_pid", Mock())
    monkeypatch.setattr(silent_clients, "children", lambda *_: dict(found.values()))
    monkeypatch.setattr(silent_clients, "_terminate", lambda pid: signalled.append(names[pid]))

    async def needed(silent):
        return silent & {found["needed"][0]}

    clock = Mock(node_ms=count(step=1000).__next__)
    SilentClients(server, clock, needed, set, Signs()).start(expects_shutdown=True)
    await eventually(lambda: status.call_count > 10)
    assert not signalled

    status.return_value, silent = "stopping", {"silent", "silent on a Unix socket"}
    await eventually(lambda: all(signalled.count(name) > 3 for name in silent))
    assert set(signalled) == silent

    control.is_shut_down = True
    await eventually(lambda: "idle" in signalled)
    assert "needed" not in signalled


@pytest.fixture
def stopping(tmp_path):
    """A server that shuts down, with segments of 1 MiB. This process is its postmaster."""
    (tmp_path / PID_FILE).write_text(f"{os.getpid()}" + "\n" * 7 + "stopping\n")
    (tmp_path / POSTGRES.marker).parent.mkdir(exist_ok=True)
    (tmp_path / POSTGRES.marker).write_bytes(struct.pack("=d4I", 1234567.0, 0, 0, 0, 1 << 20))

    async def needed(_):
        return set()

    server = Mock(settings=Mock(port=1), data=tmp_path)
    return SilentClients(server, Mock(node_ms=count(step=1000).__next__), needed, set, Signs())


@pytest.fixture
def child():
    """Starts a process with a title, which reads from a Unix socket unless `stdin` is given."""
    with ExitStack() as stack:

        def start(title, stdin=None):
            client, server = map(stack.enter_context, socket.socketpair())
            process = subprocess.Popen(
                [f"postgres: {title} [local]"],
                executable="cat",
                stdin=stdin or server,
                stdout=subprocess.DEVNULL,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process, client

        yield start


async def test_only_a_wal_sender_gets_the_signal(stopping, child, monkeypatch):
    monkeypatch.setattr(silent_clients, "POLL_S", 0.001)
    (sender, _), (other, _) = child("walsender backup"), child("checkpointer")
    without_socket, _ = child("walsender ending", subprocess.PIPE)
    await stopping._watch_shutdown()
    assert (sender.wait(), other.poll(), without_socket.poll()) == (-signal.SIGTERM, None, None)
    silent_clients._terminate(sender.pid)  # It may exit at any moment.


def test_what_a_sender_reads_is_seen_in_units_of_the_servers_segments(stopping, child):
    process, client = child("walsender cdc")
    before = wait_for(lambda: stopping._read_senders().get(process.pid))
    client.sendall(bytes(3 << 20))
    wait_for(lambda: stopping._read_senders()[process.pid].has_polled(before))
    after = stopping._read_senders()[process.pid]
    assert after.segments_read - before.segments_read < 4
    assert after.flow != before.flow, "it has woken up"


@pytest.mark.parametrize("queued", [0, 5000])
def test_what_a_client_on_a_unix_socket_has_not_read_is_undelivered(stopping, child, queued):
    client, server = socket.socketpair()
    with client, server:
        server.sendall(bytes(queued))
        process, _ = child("walsender cdc", server)
        flow = wait_for(lambda: stopping._read_senders().get(process.pid)).flow
        assert (flow.queued, flow.undelivered) == (queued, queued)


def test_a_sender_counts_if_its_reads_are_hidden_but_not_if_it_exits(stopping, child, monkeypatch):
    process, _ = child("walsender cdc")
    monkeypatch.setattr(silent_clients, "READ_BYTES", Mock(match=Mock(side_effect=PermissionError)))
    assert wait_for(lambda: stopping._read_senders().get(process.pid)).segments_read == 0
    monkeypatch.setattr(silent_clients, "process_stat", Mock(side_effect=ProcessLookupError))
    assert stopping._read_senders() == {}


@pytest.mark.parametrize(("state", "works"), [("D", True), ("S", False)])
def test_a_sender_that_waits_for_its_disk_works(stopping, child, monkeypatch, state, works):
    monkeypatch.setattr(silent_clients, "process_stat", lambda _: Mock(state=state))
    process, _ = child("walsender cdc")
    assert wait_for(lambda: stopping._read_senders().get(process.pid)).works == works


async def test_a_new_watch_replaces_the_previous_one():
    others = asyncio.all_tasks()
    clients = SilentClients(Mock(), Mock(), Mock(), set, Signs())
    clients.start()
    (first,) = asyncio.all_tasks() - others
    clients.start(expects_shutdown=True)
    await eventually(first.cancelled)
    assert len(asyncio.all_tasks() - others) == 1
