"""The program that runs under `coord-agent`. Arguments: DIRECTORY

It is deliberately hard to stop: it ignores SIGTERM and forks a daemon. Each run writes one file, in
which both processes keep a line up to date: term, start time, latest time (see
`tools.harness.ownership`). It runs by path with `python -IS`, so it imports only the standard
library.
"""

import os
import signal
import sys
import time

INTERVAL_S = 0.02


def main(directory: str) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    member, term = os.environ["COORD_MEMBER"], int(os.environ["COORD_TERM"])
    started_ns = time.monotonic_ns()

    def format_claim() -> bytes:
        return b"%20d %20d %20d\n" % (term, started_ns, time.monotonic_ns())

    file = os.open(f"{directory}/{member}.{started_ns}", os.O_WRONLY | os.O_CREAT, 0o644)
    length, offset = os.write(file, format_claim()), 0
    if os.fork() == 0:
        os.setsid()
        offset = length
    while True:
        os.pwrite(file, format_claim(), offset)
        time.sleep(INTERVAL_S)


if __name__ == "__main__":
    main(sys.argv[1])
