"""On real sockets. tests/databases/test_lost_hosts.py has the servers."""

import os
import select
import socket
from contextlib import ExitStack, suppress

import pytest

from coord.agent.databases.sessions import lost_clients
from coord.agent.databases.sessions.client_sockets import ClientSocket, Keepalive
from tools.polling import wait_for

pytestmark = pytest.mark.slow


def is_closed(connection):
    poll = select.poll()
    poll.register(connection, select.POLLHUP)
    return bool(poll.poll(0))


def test_only_the_connections_of_silent_hosts_are_closed(monkeypatch):
    monkeypatch.setattr(lost_clients, "KEEPALIVE", Keepalive(1, 1, 2))
    lost, live = {"lost idle", "lost answered", "lost full"}, {"idle", "answered", "full"}
    ends, sockets = {}, {}
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listener:
        for name in (*live, "lost answered, with a longer limit", *lost):
            stack.enter_context(socket.create_connection(listener.getsockname()))
            end = ends[name] = stack.enter_context(listener.accept()[0])
            one = ClientSocket(os.getpid(), end.fileno(), os.fstat(end.fileno()).st_ino)
            sockets[end.fileno()] = one
            if "limit" in name:
                one.set_keepalive(Keepalive(601, 10, 3))
            with suppress(BlockingIOError):
                while "full" in name:
                    end.send(bytes(65536), socket.MSG_DONTWAIT)
            one.drop_input(on="lost" in name)
            if "answered" in name:
                end.send(b"answer")

        def closed():
            lost_clients.close_lost(lambda: sockets)
            return {name for name, end in ends.items() if is_closed(end)}

        wait_for(lambda: closed() >= lost, timeout_s=90)
        assert closed() == lost
