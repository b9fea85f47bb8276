"""On real sockets. tests/databases/test_lost_hosts.py has the servers."""

import os
import select
import socket
from contextlib import ExitStack, suppress

import pytest

from coord.agent.databases.sessions import lost_clients
from coord.agent.databases.sessions.client_sockets import ClientSocket, Keepalive
from coord.net.backoff import TCP_RTO_MAX_MS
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


def test_a_client_that_has_long_stopped_reading_is_closed_in_time(monkeypatch):
    monkeypatch.setattr(lost_clients, "KEEPALIVE", Keepalive(1, 1, 2))
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listener:
        stack.enter_context(socket.create_connection(listener.getsockname()))
        end = stack.enter_context(listener.accept()[0])
        try:
            end.getsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS)
        except OSError:
            pytest.skip("needs Linux 6.15")
        one = ClientSocket(os.getpid(), end.fileno(), os.fstat(end.fileno()).st_ino)
        with suppress(BlockingIOError):
            while True:
                end.send(bytes(65536), socket.MSG_DONTWAIT)

        def closed():
            lost_clients.close_lost(lambda: {0: one})
            return is_closed(end)

        def doublings():
            assert not closed()
            return end.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 5)[4]

        wait_for(lambda: doublings() >= 4, timeout_s=60)
        one.drop_input(on=True)
        wait_for(closed, timeout_s=15)  # Without the limit, three further probes take 22 s.
