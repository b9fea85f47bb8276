"""A private Redis server."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import redis

from tests.support.requirements import find_program, require

TIMEOUT_S = 60


@contextmanager
def redis_server(folder: Path) -> Iterator[redis.Redis]:
    """A client of a private server on a Unix socket in `folder`."""
    require("redis")
    server = find_program("redis-server")
    settings = ["--port", "0", "--unixsocket", "socket", "--save", "", "--daemonize", "no"]
    process = subprocess.Popen([server, *settings], cwd=folder, stdout=subprocess.DEVNULL)
    found = redis.Redis(unix_socket_path=str(folder / "socket"))
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            found.ping()
            break
        except redis.ConnectionError:
            assert process.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.01)
    try:
        yield found
    finally:
        found.close()
        process.terminate()
        process.wait(TIMEOUT_S)
