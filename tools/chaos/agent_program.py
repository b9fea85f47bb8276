"""The program that runs under `coord-agent`. Arguments: DIRECTORY SOCKET

It is deliberately hard to stop: it ignores SIGTERM and forks a daemon. Each run writes one file, in
which both processes keep a line up to date: term, start time, latest time (see
`tools.harness.ownership`). The first process answers each caller on SOCKET from a new thread. After
SIGUSR1 or SIGUSR2 it answers none, and after the former it also leaks threads.

With SOCKET alone, this is the program's health check. It runs by path with `python -IS`, so it
imports only the standard library.
"""

import _thread
import os
import signal
import socket
import sys
import time
from contextlib import suppress

INTERVAL_S = 0.02


def main(directory: str, path: str) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    received: set[int] = set()
    for fault in (signal.SIGUSR1, signal.SIGUSR2):
        signal.signal(fault, lambda number, _: received.add(number))
    member, term = os.environ["COORD_MEMBER"], int(os.environ["COORD_TERM"])
    started_ns = time.monotonic_ns()

    def format_claim() -> bytes:
        return b"%20d %20d %20d\n" % (term, started_ns, time.monotonic_ns())

    file = os.open(f"{directory}/{member}.{started_ns}", os.O_WRONLY | os.O_CREAT, 0o644)
    length, offset, listener = os.write(file, format_claim()), 0, None
    if os.fork() == 0:
        os.setsid()
        offset = length
    else:
        listener = listen(path)
    while True:
        os.pwrite(file, format_claim(), offset)
        with suppress(RuntimeError):
            while signal.SIGUSR1 in received:
                _thread.start_new_thread(time.sleep, (3600,))
        with suppress(OSError, RuntimeError):
            while listener:
                if received:
                    listener.accept()[0].close()
                else:
                    _thread.start_new_thread(answer, (listener.accept()[0],))
        time.sleep(INTERVAL_S)


def listen(path: str) -> socket.socket:
    with suppress(FileNotFoundError):
        os.remove(path)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    listener.bind(path)
    listener.listen()
    return listener


def answer(caller: socket.socket) -> None:
    with caller, suppress(OSError):
        caller.send(b"ok")


def check(path: str) -> int:
    with socket.socket(socket.AF_UNIX) as connection, suppress(OSError):
        connection.connect(path)
        return 0 if connection.recv(2) else 1
    return 1


if __name__ == "__main__":
    if len(sys.argv) == 2:
        sys.exit(check(sys.argv[1]))
    main(*sys.argv[1:])
