"""Callers that send requests on a fixed schedule, know nothing of coord, and never retry."""

import http.client
import itertools
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple, Protocol, Self

import psycopg

REQUESTS_PER_S = 200
POOL = 20
"""Kept-alive connections. A request waits for a free one, and that counts as its wait."""
NEW_MAX = 2000
"""Requests on new connections at one time."""
TIMEOUT_S = 90
"""Longer than any failover here, so that only the proxy or the server ends a request."""
WORK_S = 0.01
"""How long the service takes for a request, so that some are always in flight."""


class Connection(Protocol):
    def call(self, number: int) -> None:
        """Raises one of FAILURES unless the request is acknowledged."""

    def close(self) -> None: ...


FAILURES = (OSError, http.client.HTTPException, psycopg.Error)


class HttpConnection:
    def __init__(self, address: str) -> None:
        self._connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)

    def call(self, number: int) -> None:
        self._connection.request("POST", f"/{number}")
        response = self._connection.getresponse()
        response.read()
        if response.status != http.HTTPStatus.OK:
            raise http.client.HTTPException(f"status {response.status}")

    def close(self) -> None:
        self._connection.close()


class PostgresConnection:
    TABLE = "CREATE TABLE requests (number bigint)"
    """Without a key, so that a request that is executed twice shows."""

    def __init__(self, dsn: str) -> None:
        # PgBouncer 1.18 does not support prepared statements.
        self._connection = psycopg.connect(dsn, connect_timeout=TIMEOUT_S, prepare_threshold=None)

    def call(self, number: int) -> None:
        self._connection.execute("INSERT INTO requests VALUES (%s)", (number,))
        time.sleep(WORK_S)
        self._connection.commit()

    def close(self) -> None:
        self._connection.close()


class Request(NamedTuple):
    """Times are on the monotonic clock."""

    number: int
    due_s: float
    sent_s: float
    done_s: float
    error: str

    @property
    def wait_s(self) -> float:
        return self.done_s - self.due_s


class Callers:
    """They call for the duration of a `with` block, which ends after the last answer."""

    _numbers = itertools.count()

    def __init__(self, connect: Callable[[], Connection], new_every: int) -> None:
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
            (self._pool if keep else self._new).submit(self._call, next(self._numbers), due_s, keep)
            due_s += 1 / REQUESTS_PER_S

    def _call(self, number: int, due_s: float, keep: bool) -> None:
        sent_s, error = time.monotonic(), ""
        connection = self._kept.pop(threading.get_ident(), None)
        try:
            connection = connection or self._connect()
            connection.call(number)
        except FAILURES as failure:
            error = f"{type(failure).__name__}: {failure}".partition("\n")[0]
        self.requests.append(Request(number, due_s, sent_s, time.monotonic(), error))
        if connection and keep and not error:
            self._kept[threading.get_ident()] = connection
        elif connection:
            connection.close()


class Fault(NamedTuple):
    """The fault took effect at some instant between these times."""

    from_s: float
    to_s: float

    def met(self, request: Request) -> bool:
        return request.sent_s <= self.to_s and request.done_s >= self.from_s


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
