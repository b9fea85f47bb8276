"""Whoever reads coordctl's output may stop at any time: `| head -1`, `| grep -q`.

That is no failure of the command. It goes on to its end, and its exit code tells what became of it:
under `set -o pipefail` a script would otherwise take a switchover that happened for a failed one.
"""

import io
import sys
from typing import Any, TextIO


class _Pipe(io.FileIO):
    unread = False

    def write(self, data: Any, /) -> int:
        try:
            return super().write(data)
        except BrokenPipeError:
            self.unread = True
            return len(data)


def outlast_readers() -> None:
    """From now on, what nobody reads of stdout and stderr is dropped. Other errors stay errors."""
    # None, for a process that was started without them.
    sys.stdout = sys.stdout and _lasting(sys.stdout)
    sys.stderr = sys.stderr and _lasting(sys.stderr)


def _lasting(stream: TextIO) -> TextIO:
    pipe = io.BufferedWriter(_Pipe(stream.fileno(), "w", closefd=False))
    return io.TextIOWrapper(pipe, stream.encoding, stream.errors, line_buffering=True)


def reader_left() -> bool:
    """Was something of stdout dropped? For commands that have no end of their own."""
    pipe = getattr(sys.stdout.buffer, "raw", None)
    return isinstance(pipe, _Pipe) and pipe.unread
