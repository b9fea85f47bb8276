"""A primary with term 7 that freezes at a chosen point: frozen.py FUNCTION POINT ARGUMENTS..."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress

TERM = 7


@contextmanager
def frozen_primaries(*commands):
    """Starts one for each command, and yields the processes when all are frozen."""
    start = (sys.executable, "-P", __file__)
    processes = [subprocess.Popen([*start, *map(str, command)]) for command in commands]
    try:
        for process in processes:
            state = os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            assert state.si_code == os.CLD_STOPPED, process.args
        yield processes
    finally:
        for process in processes:
            process.kill()
            process.wait()


def freeze():
    signal.raise_signal(signal.SIGSTOP)


def rows():
    yield from [("old" * 100,)] * 500
    freeze()


def postgres(point, dsn, resource):
    import psycopg

    from coord.fencing.postgres import AsyncPostgresGuard, PostgresGuard

    async def insert_many():
        connection = await psycopg.AsyncConnection.connect(dsn, prepare_threshold=None)
        async with AsyncPostgresGuard(resource).writing(connection, TERM):
            await connection.cursor().executemany("INSERT INTO ledger VALUES (%s)", rows())

    class FreezesInInstall(psycopg.Connection):
        def execute(self, query, *arguments):
            if "CREATE" in query:
                freeze()
            return super().execute(query, *arguments)

    if point == "async":
        asyncio.run(insert_many())
        return
    connection = FreezesInInstall.connect(dsn, prepare_threshold=None)
    if point == "install":
        PostgresGuard(resource).install(connection)
    with PostgresGuard(resource).writing(connection, TERM), connection.cursor() as cursor:
        cursor.execute("INSERT INTO ledger VALUES ('old')")
        if point == "executemany":
            cursor.executemany("INSERT INTO ledger VALUES (%s)", rows())
        elif point == "copy":
            with cursor.copy("COPY ledger FROM STDIN") as copy:
                for row in rows():
                    copy.write_row(row)
        elif point == "result":
            for _ in cursor.stream("SELECT repeat('x', 10000) FROM generate_series(1, 100000)"):
                freeze()
        else:
            freeze()


def file(point, path):
    """The point is an audit event."""
    from coord.errors import StaleTerm
    from coord.fencing.files import FileGuard

    first = threading.Lock()
    sys.addaudithook(lambda event, _: event in point.split() and first.acquire(False) and freeze())
    try:
        FileGuard(path).write(TERM, b"old")
    except StaleTerm:
        sys.exit(3)


def http(_, *ports):
    """Slot 0 does not finish its request, and slot 1 does not read its response."""
    connections = []
    for port in ports:
        for slot, length in enumerate((100, 3)):
            connections.append(socket.create_connection(("127.0.0.1", int(port))))
            connections[-1].sendall(
                f"POST / HTTP/1.1\r\nHost: test\r\nx-coord-term: {TERM}\r\nx-coord-slot: {slot}\r\n"
                f"Content-Length: {length}\r\n\r\nold".encode()
            )
    freeze()


def rpc(_, *targets):
    """Slot 0 does not finish its requests, and slot 1 does not read its responses."""
    import grpc

    from coord.fencing.terms import headers

    def requests(message):
        yield message
        threading.Event().wait()

    calls = []
    for target in targets:
        for slot, message in enumerate((b"one", b"endless")):
            channel = grpc.insecure_channel(target, [("grpc.use_local_subchannel_pool", 1)])
            metadata = tuple(headers(TERM, slot).items())
            call = channel.stream_stream("/shop/Pay")(requests(message), metadata=metadata)
            calls.append((channel, call, next(call)))
    freeze()
    for _, call, _ in calls:
        with suppress(grpc.RpcError):
            list(call)
        # The server resets the connection of a client that has read nothing for 20 s.
        assert call.code().name in ("CANCELLED", "FAILED_PRECONDITION", "UNAVAILABLE"), call


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
