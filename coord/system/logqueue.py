"""Logging that never blocks the caller.

Whatever receives a log can stall: a pipe, journald, a terminal, a disk. Lines therefore go into a
bounded queue that a thread writes out. When the queue is full they are dropped, and the number is
logged once there is room. O_NONBLOCK would not do: files ignore it, and it would also apply to
every program that shares the descriptor.

Text from outside must not pass for a line of coord's own. So control characters are escaped, and
every line but the first of a message begins with a marker, as does every line of relayed output.

Standard library only, because the agent's parent and guardians run without site-packages.
"""

import atexit
import contextvars
import faulthandler
import json
import logging
import os
import re
import select
import threading
from _queue import SimpleQueue  # gevent may have replaced that of `queue`.
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from coord.system import journal
from coord.system.clock import sleep
from coord.system.threads import LastingThread, start_thread

QUEUE_MAX = 1024
LINE_MAX = 1 << 15
"""Bytes of a message. journald would make a separate entry of what exceeds 48 KiB in a line."""
READ_MAX = 1 << 16
PIECE_MAX = 1000
"""Characters in a relayed line. In UTF-8 it then fits into one atomic write to a pipe."""
CONTINUED = "| "
FLUSH_S = 1.0
"""How long a process that is exiting waits for its last lines."""
FORK_S = 0.01
RETRY_S = 0.1
DROPPED = "%d log lines were dropped because the log was blocked or not writable"
_CONTROL = re.compile("[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""What ends a line, steers a terminal or changes the direction of text."""
_UNMARKED = re.compile(rb"(?m)^(?!<\d>|I\d{4} |WARNING: All log messages before absl|$)")
"""The start of a captured line, unless it has a priority or is only information from gRPC."""


def _escape(line: str) -> str:
    """Uses JSON's notation, so that a line of JSON keeps its meaning."""
    return _CONTROL.sub(lambda found: json.dumps(found[0])[1:-1], line)


def _encode(line: str, level: int) -> bytes:
    text = f"\n{CONTINUED}".join(map(_escape, line[:LINE_MAX].rstrip("\n").split("\n")))
    data, prefix = text.encode(errors="backslashreplace")[:LINE_MAX], journal.prefix(level)
    return prefix + data.replace(b"\n", b"\n" + prefix) + b"\n"


class ReadsFiles:
    """The base of a log message's arguments whose `__str__` may wait for a disk."""


class LogQueue:
    """Runs writes in order, in a thread that starts with the first one."""

    def __init__(self, report: Callable[[int], object]) -> None:
        """`report` is called in that thread with the number of lines dropped since last time."""
        self._report = report
        self._writer = LastingThread(self._run)
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self.dropped = self._reported = 0
        self._writes: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._thread: int | None = None

    def put(self, write: Callable[[], object], lines: int = 1) -> None:
        if self._writes.qsize() >= QUEUE_MAX:
            self.dropped += lines
        else:
            self._writes.put(write)
        self._writer.keep_alive()

    def in_writer(self) -> bool:
        return threading.get_ident() == self._thread

    def flush(self, timeout_s: float = FLUSH_S) -> None:
        """Waits until everything queued so far is written, at most for the timeout."""
        if self._writer.alive and not self.in_writer() and self._writes.qsize() <= QUEUE_MAX:
            written = threading.Event()
            self._writes.put(written.set)
            written.wait(timeout_s)

    def flush_at_exit(self) -> None:
        """As `flush`. If no thread could be started, writes in the calling one."""
        while not self._writer.alive and not self._writes.empty():
            self._write_next()
        self.flush()

    def _run(self) -> None:
        self._thread = threading.get_ident()
        try:
            while True:
                self._write_next()
        finally:
            self._thread = None

    def _write_next(self) -> None:
        try:
            self._writes.get()()
        except Exception:
            self.dropped += 1
        if (dropped := self.dropped) > self._reported:
            with suppress(Exception):  # Reported after the next line instead.
                self._report(dropped - self._reported)
                self._reported = dropped


class Output(logging.Handler):
    """A standard stream of coord's own processes. Use the instances `stdout` and `stderr`."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self.queue = LogQueue(self._report)
        self._target = descriptor
        self._captured: int | None = None
        self._within_line = False
        """Whether the captured output so far ends in an incomplete line."""
        self._reading = threading.Lock()

    def emit(self, record: logging.LogRecord) -> None:
        # A traceback shows lines of source files.
        if record.exc_info or any(isinstance(one, ReadsFiles) for one in record.args or ()):
            self.queue.put(lambda: self._write(_encode(self._text(record), record.levelno)))
        else:
            self.write(self._text(record), record.levelno)

    def _text(self, record: logging.LogRecord) -> str:
        try:
            return self.format(record)
        except Exception:
            return f"cannot format the log message {record.msg!r}"

    def write(self, line: str, level: int = logging.INFO) -> None:
        self.queue.put(partial(self._write, _encode(line, level)))

    def capture(self) -> None:
        """Also queues what is written to the descriptor directly, as gRPC's C code does. Only for a
        process that starts no children afterwards."""
        if self._captured is not None:
            return
        with suppress(OSError, RuntimeError, MemoryError):
            descriptor, self._target = self._target, os.dup(self._target)
            self._captured, pipe = os.pipe()
            for end in (self._captured, pipe):
                os.set_blocking(end, False)
            start_thread(partial(self._relay, self._captured), "log-relay")
            os.dup2(pipe, descriptor)
            if faulthandler.is_enabled():
                faulthandler.enable(self._target)

    def flush(self) -> None:
        """For a process that is exiting; `logging.shutdown` calls it."""
        if self._captured is not None:
            self.copy_from(self._captured)
        self.queue.flush_at_exit()

    def _relay(self, captured: int) -> None:
        while True:
            with suppress(MemoryError):
                select.select([captured], [], [])
                self.copy_from(captured)
                continue
            sleep(RETRY_S)

    def copy_from(self, pipe: int, marker: str = "") -> None:
        """Queues what can be read from a non-blocking pipe. Another program's needs a `marker`."""
        with self._reading, suppress(BlockingIOError):
            data = os.read(pipe, READ_MAX)
            write = partial(self._write_marked, marker) if marker else self._write_captured
            self.queue.put(partial(write, data), lines=max(1, data.count(b"\n")))

    def _write_captured(self, data: bytes) -> None:
        rest, end, lines = data.partition(b"\n") if self._within_line else (b"", b"", data)
        if data:
            self._within_line = not data.endswith(b"\n")
        self._write(rest + end + _UNMARKED.sub(journal.prefix(logging.WARNING), lines))

    def _write_marked(self, marker: str, data: bytes) -> None:
        """Also ends an incomplete line, which would swallow the start of the next message."""
        for line in data.decode(errors="backslashreplace").split("\n"):
            text = _escape(line.removesuffix("\r"))
            for start in range(0, len(text), PIECE_MAX):
                self._write(f"{marker}{text[start : start + PIECE_MAX]}\n".encode())

    def _write(self, data: bytes) -> None:
        while data:
            try:
                data = data[os.write(self._target, data) :]
            except BlockingIOError:  # A program that shares the descriptor has set O_NONBLOCK.
                select.select([], [self._target], [])

    def _report(self, count: int) -> None:
        record = logging.LogRecord("coord", logging.WARNING, "", 0, DROPPED, (count,), None)
        self._write(_encode(self.format(record), record.levelno))


_deferred = contextvars.ContextVar("deferred", default=False)
stdout, stderr = Output(1), Output(2)
sdk_queue = LogQueue(partial(logging.getLogger("coord.client").warning, DROPPED))
atexit.register(sdk_queue.flush_at_exit)
if hasattr(os, "register_at_fork"):
    # A child forked during a write would inherit the stream's lock in the locked state.
    os.register_at_fork(before=partial(sdk_queue.flush, FORK_S))


def sdk_logger(name: str) -> logging.Logger:
    """A logger whose handlers, which belong to the application, are called in the background."""
    logger = logging.getLogger(name)
    logger.addFilter(_defer)
    return logger


def _defer(record: logging.LogRecord) -> bool:
    if sdk_queue.in_writer() or _deferred.get() or logging.root.handlers == [stderr]:
        return True
    context = contextvars.copy_context()
    context.run(_deferred.set, True)
    sdk_queue.put(partial(context.run, logging.getLogger(record.name).handle, record))
    return False
