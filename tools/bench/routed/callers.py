"""Callers that know nothing of coord and never retry, and the counts of what they saw."""

import itertools
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Literal, NamedTuple, Self

from tools.bench.routed.connections import FAILURES, Connection, describe

REQUESTS_PER_S = 100
"""Two slow cores must serve it with all the servers on them, and also work off a backlog."""
POOL = 20
"""Kept-alive connections. A request waits for a free one, and that counts as its wait."""
NEW_MAX = 2000
"""Requests on new connections at one time."""
WORK_S = 0.01
"""How long the service takes for a request, so that some are always in flight."""
WITHOUT_PAUSES = 4
"""The number of clients that begin each transaction as soon as the last has ended."""
NUMBERS = itertools.count()
Connect = Callable[[], Connection]
Stage = Literal["", "connecting", "idle", "begun"]


class Request(NamedTuple):
    """Times are on the monotonic clock."""

    number: int
    due_s: float
    sent_s: float
    done_s: float
    error: str
    stage: Stage = ""
    """The state of the database session when the error came."""

    @property
    def wait_s(self) -> float:
        return self.done_s - self.due_s


def send(
    connect: Connect, connection: Connection | None, due_s: float, work_s: float
) -> tuple[Request, Connection | None]:
    """Also returns the connection, unless the request has failed."""
    number, sent_s = next(NUMBERS), time.monotonic()
    try:
        connection = connection or connect()
        connection.call(number, work_s)
    except FAILURES as failure:
        stage: Stage = "connecting" if not connection else "begun" if connection.begun else "idle"
        request = Request(number, due_s, sent_s, time.monotonic(), describe(failure), stage)
        if connection:
            connection.close()
        return request, None
    return Request(number, due_s, sent_s, time.monotonic(), ""), connection


class BusyCaller(threading.Thread):
    """Sends transactions without any pause, until one fails or `stopped` is set."""

    def __init__(self, connect: Connect) -> None:
        super().__init__()
        self._connect = connect
        self.stopped = threading.Event()
        self.requests: list[Request] = []

    def run(self) -> None:
        connection = None
        while not self.stopped.is_set():
            request, connection = send(self._connect, connection, time.monotonic(), 0)
            self.requests.append(request)
            if request.error:
                break
        if connection:
            connection.close()


class Callers:
    """They call on a fixed schedule during a `with` block, which ends after the last answer."""

    def __init__(self, connect: Connect, new_every: int) -> None:
        """One request in `new_every` opens a connection of its own."""
        self._connect, self._new_every = connect, new_every
        self._pool, self._new = ThreadPoolExecutor(POOL), ThreadPoolExecutor(NEW_MAX)
        self._kept: dict[int, Connection] = {}
        self._stop = threading.Event()
        self._scheduler = threading.Thread(target=self._schedule)
        self._started = 0
        self.requests: list[Request] = []

    def __enter__(self) -> Self:
        self._scheduler.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._stop.set()
        self._scheduler.join()
        for threads in (self._pool, self._new):
            threads.shutdown(cancel_futures=True)
        for connection in self._kept.values():
            connection.close()

    def served_since(self, since_s: float) -> bool:
        """Whether a second's worth of later requests has succeeded, and no backlog remains."""
        latest = self.requests[-REQUESTS_PER_S:]
        good = sum(one.due_s > since_s and not one.error for one in latest)
        return good == REQUESTS_PER_S and self._started - len(self.requests) < POOL // 2

    def _schedule(self) -> None:
        due_s = time.monotonic()
        while not self._stop.wait(max(0, due_s - time.monotonic())):
            keep = bool(self._started % self._new_every)
            self._started += 1
            (self._pool if keep else self._new).submit(self._call, due_s, keep)
            due_s += 1 / REQUESTS_PER_S

    def _call(self, due_s: float, keep: bool) -> None:
        kept = self._kept.pop(threading.get_ident(), None)
        request, connection = send(self._connect, kept, due_s, WORK_S)
        self.requests.append(request)
        if connection and keep:
            self._kept[threading.get_ident()] = connection
        elif connection:
            connection.close()


class Fault(NamedTuple):
    """The fault took effect at some instant between these times."""

    from_s: float
    to_s: float

    def met(self, request: Request) -> bool:
        return request.sent_s <= self.to_s and request.done_s >= self.from_s


def longest_outage_ms(requests: Sequence[Request], faults: Sequence[Fault]) -> int:
    """From an unplanned fault until the first success of a request that was sent after it."""
    served = [one for one in requests if not one.error]
    outages_s = (
        min(one.done_s for one in served if one.sent_s > fault.to_s) - fault.from_s
        for fault in faults
    )
    return round(1000 * max(outages_s))


def count_sessions(requests: Sequence[Request]) -> dict[str, int]:
    """Divide the failed transactions by how far they had come."""
    stages = [one.stage for one in requests]
    return {
        "failed_to_connect": stages.count("connecting"),
        "closed_sessions": stages.count("idle") + stages.count("begun"),
        "closed_idle": stages.count("idle"),
        "cut_transactions": stages.count("begun"),
    }


def summarize(
    requests: Sequence[Request], faults: Sequence[Fault], executed: Sequence[int], *, planned: bool
) -> dict[str, object]:
    """`executed` has a request's number once for each time that the service executed it.

    A request in flight at an unplanned fault may fail, so its wait is not in `longest_ms`.
    """
    others = [one for one in requests if not any(fault.met(one) for fault in faults)]
    numbers, distinct = {one.number for one in requests}, set(executed)
    return {
        "events": len(faults),
        "requests": len(requests),
        "failed": sum(bool(one.error) for one in requests),
        "in_flight": len(requests) - len(others),
        "failed_not_in_flight": sum(bool(one.error) for one in others),
        "longest_ms": round(1000 * max(one.wait_s for one in (requests if planned else others))),
        "executed_twice": sum(number in numbers for number in executed) - len(numbers & distinct),
        "lost": sum(not one.error and one.number not in distinct for one in requests),
        "errors": sorted({one.error for one in requests} - {""})[:5],
    }
