"""Resets a proxy's connections to some peers, so that the proxy reacts as it does to a crash.

HAProxy's own `shutdown session` differs between versions. It skips half-closed connections and
pooled ones, and in 3.0 the caller gets no 502.
"""

import ctypes
import errno
import os
import select
import signal
import socket
from contextlib import ExitStack, suppress
from ipaddress import ip_address
from typing import Final

from coord.net.addresses import split_address
from coord.system.descriptors import duplicate

SO_PEERNAME: Final = 28
"""Unlike getpeername, it also works while the connection is being opened."""
CLOSE_WAIT: Final = b"\x08"
"""The member has sent everything, which a slow caller may still be reading."""
POLL_S: Final = 0.0005
STOP_POLLS: Final = 2_000

_libc: Final = ctypes.CDLL(None, use_errno=True)


def reset_connections(pid: int, *addresses: str) -> None:
    """Resets a child process's connections to each IP:port. Raises OSError, as in a container that
    forbids access to another process's descriptors."""
    peers = {port.to_bytes(2) + ip_address(ip).packed for ip, port in map(split_address, addresses)}
    with ExitStack() as stack:
        # If the proxy closed a socket of which this process has a copy, epoll would go on reporting
        # its events, under a number that may belong to another connection by then.
        os.kill(pid, signal.SIGSTOP)
        stack.callback(os.kill, pid, signal.SIGCONT)
        for _ in range(STOP_POLLS):
            if os.waitid(os.P_PID, pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT):
                break
            select.select((), (), (), POLL_S)  # No other task may talk to a stopped proxy.
        else:
            raise TimeoutError(errno.ETIMEDOUT, "the proxy does not stop")
        for entry in list(os.scandir(f"/proc/{pid}/fd")):
            if not os.readlink(entry).startswith("socket:"):
                continue
            with socket.socket(fileno=duplicate(pid, int(entry.name))) as copy:
                # Connecting to AF_UNSPEC resets a connection: see connect(2).
                if _open_peer(copy) in peers and _libc.connect(copy.fileno(), bytes(16), 16):
                    raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _open_peer(connection: socket.socket) -> bytes:
    """The peer's port and IP address, if it has not closed its side of a TCP connection."""
    size, ip = (28, slice(8, 24)) if connection.family == socket.AF_INET6 else (16, slice(4, 8))
    with suppress(OSError):
        if connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != CLOSE_WAIT:
            name = connection.getsockopt(socket.SOL_SOCKET, SO_PEERNAME, size)
            return name[2:4] + name[ip]
    return b""
