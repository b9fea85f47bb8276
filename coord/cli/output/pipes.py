"""Tolerate a reader that closes the pipe early, such as `| head -1` or `| grep -q`.

A broken pipe is not a failure of the command, which runs to completion and exits with its normal
code. Otherwise a script under `set -o pipefail` would take a successful switchover for a failure.
"""

import io
import sys
from typing import Any, TextIO


class _Pipe(io.FileIO):
    broken = False

    def write(self, data: Any, /) -> int:
        try:
            return super().write(data)
        except BrokenPipeError:
            self.broken = True
            return len(data)


def ignore_broken_pipes() -> None:
    """Discard writes to stdout and stderr once their reader is gone. Other errors still raise."""
    # A stream is None if the process was started without it.
    sys.stdout = sys.stdout and _wrap_stream(sys.stdout)
    sys.stderr = sys.stderr and _wrap_stream(sys.stderr)


def _wrap_stream(stream: TextIO) -> TextIO:
    pipe = io.BufferedWriter(_Pipe(stream.fileno(), "w", closefd=False))
    return io.TextIOWrapper(pipe, stream.encoding, stream.errors, line_buffering=True)


def is_stdout_broken() -> bool:
    """Return whether stdout's reader is gone. Commands that run indefinitely check this."""
    pipe = getattr(sys.stdout.buffer, "raw", None)
    return isinstance(pipe, _Pipe) and pipe.broken
