"""A private Redis server."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import redis

from tests.support.requirements import find_program, require
from tools.polling import wait_for

TIMEOUT_S = 60


@contextmanager
def redis_server(folder: Path) -> Iterator[redis.Redis]:
    """A client of a private server on a Unix socket in `folder`."""
    require("redis")
    server = find_program("redis-server")
    settings = ["--port", "0", "--unixsocket", "socket", "--save", "", "--daemonize", "no"]
    process = subprocess.Popen([server, *settings], cwd=folder, stdout=subprocess.DEVNULL)
    found = redis.Redis(unix_socket_path=str(folder / "socket"))
    try:
        wait_for(found.ping, ignoring=(redis.ConnectionError,))
        yield found
    finally:
        found.close()
        process.terminate()
        process.wait(TIMEOUT_S)
