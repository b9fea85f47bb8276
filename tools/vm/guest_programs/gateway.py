#!/usr/bin/python3 -IS
"""The service under the agent. It knows nothing of leases: it works until it is stopped.

It answers every HTTP request with its member's id, and reports ten times a second that it runs.
After SIGUSR1 it ignores SIGTERM. After SIGUSR2 it leaks memory.

Usage: gateway --port PORT
"""

import os
import select
import signal
import socket
import sys
from contextlib import suppress

OBSERVER = ("10.0.0.254", 9002)
LEAK_BYTES = 4 << 20

leaked: list[bytes] = []
signal.signal(signal.SIGUSR2, lambda *_: leaked.append(b""))
signal.signal(signal.SIGUSR1, lambda *_: signal.signal(signal.SIGTERM, signal.SIG_IGN))
member = os.environ["COORD_MEMBER"]
report = f"program {member} {os.environ['COORD_TERM']} {os.getpid()}".encode()
reports = socket.socket(type=socket.SOCK_DGRAM)
server = socket.create_server(("", int(sys.argv[2])))
while True:
    if leaked:
        leaked.append(b"x" * LEAK_BYTES)
    with suppress(OSError):
        reports.sendto(report, OBSERVER)
        if select.select([server], [], [], 0.1)[0]:
            with server.accept()[0] as client:
                client.settimeout(5)
                client.recv(4096)
                client.sendall(f"HTTP/1.0 200 OK\r\n\r\n{member}".encode())
