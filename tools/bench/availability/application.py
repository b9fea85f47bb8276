"""An application that never retries, and the account of what it saw."""

import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from itertools import pairwise
from typing import Any

from tools.bench.routed.callers import WORK_S, Connect, Request, send
from tools.bench.routed.connections import FAILURES, describe

WORKERS, RECONNECTING = 10, 2
"""The latter open a connection for each request. The number of connections is bounded, as with a
pool, or any long pause would exhaust the server's."""
INTERVAL_S = 0.2
"""Between a worker's requests. It skips those that are due while it waits for an answer."""
NO_ANSWER = "no answer"


class Application:
    """Its workers run from its creation until `stop`."""

    def __init__(self, connect: Connect) -> None:
        self._connect, self._stopped = connect, threading.Event()
        self._served_s = [0.0] * WORKERS
        """When each worker sent its last successful request."""
        self._threads: list[threading.Thread] = []
        self.requests: list[Request] = []
        self.other_errors: list[str] = []
        """Those of jobs, and one for each request or job that was still open after `stop`."""
        for worker in range(WORKERS):
            self.start_job(self._work, worker)

    def start_job(self, job: Callable[..., object], *arguments: object) -> threading.Thread:
        """Run further work, such as an import. Its failure counts as one failed request."""

        def run() -> None:
            try:
                job(*arguments)
            except FAILURES as failure:
                self.other_errors.append(f"{job.__name__}: {describe(failure)}")

        self._threads.append(thread := threading.Thread(target=run, daemon=True))
        thread.start()
        return thread

    def served_since(self, since_s: float) -> bool:
        """Whether every worker has committed a request that it sent after that time."""
        return min(self._served_s) > since_s

    def commits_within(self, from_s: float, to_s: float) -> int:
        return sum(
            not one.error and from_s <= one.sent_s and one.done_s <= to_s for one in self.requests
        )

    def stop(self, timeout_s: float) -> None:
        self._stopped.set()
        self.other_errors += [NO_ANSWER] * join(self._threads, timeout_s)

    def _work(self, worker: int) -> None:
        connection, phase_s = None, INTERVAL_S * worker / WORKERS
        while not self._stopped.wait((phase_s - time.monotonic()) % INTERVAL_S):
            request, connection = send(self._connect, connection, time.monotonic(), WORK_S)
            self.requests.append(request)
            if not request.error:
                self._served_s[worker] = request.sent_s
            if connection and worker < RECONNECTING:
                connection.close()
                connection = None
        if connection:
            connection.close()


def join(threads: Sequence[threading.Thread], timeout_s: float) -> int:
    """Return how many have not ended in that time."""
    end_s = time.monotonic() + timeout_s
    for thread in threads:
        thread.join(max(0, end_s - time.monotonic()))
    return sum(thread.is_alive() for thread in threads)


def summarize(
    requests: Sequence[Request], other_errors: Sequence[str], end_s: float
) -> dict[str, Any]:
    """The time without a commit includes that before the first, and after the last."""
    commits_s = (one.done_s for one in requests if not one.error)
    times_s = sorted([min(one.sent_s for one in requests), *commits_s, end_s])
    errors = [*other_errors, *(one.error for one in requests if one.error)]
    return {
        "requests": len(requests),
        "failed": len(errors),
        "no_commit_s": round(max(later - one for one, later in pairwise(times_s)), 2),
        "errors": dict(list(Counter(errors).items())[:5]),
    }


def find_lost(requests: Sequence[Request], stored: Collection[int]) -> set[int]:
    """A request that failed may or may not be stored."""
    return {one.number for one in requests if not one.error}.difference(stored)
