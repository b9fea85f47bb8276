"""A log collector that can stall, as journald or a container's log driver can."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

PADDING = b"\0"


class LogPipe:
    """Copies a named pipe to a log file. Needs a running event loop."""

    def __init__(self, log: Path) -> None:
        self._log = log
        self._path = log.with_suffix(".pipe")
        os.mkfifo(self._path)
        self._pipe = os.open(self._path, os.O_RDWR | os.O_NONBLOCK)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._pipe, self._copy)

    @property
    def redirect(self) -> tuple[str, ...]:
        """Command prefix that sends stdout and stderr to the pipe."""
        return "/bin/sh", "-c", 'exec "$@" >"$0" 2>&1', str(self._path)

    @contextmanager
    def blocked(self) -> Iterator[None]:
        """Stop reading and fill the pipe, so that the next write blocks."""
        self._loop.remove_reader(self._pipe)
        for size in (4096, 1):
            with suppress(BlockingIOError):
                while True:
                    os.write(self._pipe, PADDING * size)
        try:
            yield
        finally:
            self._loop.add_reader(self._pipe, self._copy)

    def _copy(self) -> None:
        with suppress(BlockingIOError), self._log.open("ab") as log:
            log.write(os.read(self._pipe, 1 << 16).replace(PADDING, b""))
