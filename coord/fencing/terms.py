"""Term checks shared by all guards, and `Fences` for a service that is itself the resource.

Checking the term when a request arrives is not enough, because the request may still write after a
newer primary's request has been served. So a request with a newer term waits until all running
requests with older terms have finished.
"""

import asyncio
import os
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Final

from coord.errors import InvalidArgument, StaleTerm, Unavailable
from coord.fencing.term_file import MUTEX, open_terms
from coord.system import monotonic_s, sleep

__all__ = ["Fence", "Fences", "headers"]

TERM_HEADER: Final = "x-coord-term"
SLOT_HEADER: Final = "x-coord-slot"
"""The slot that the term belongs to; 0 if the header is absent."""
TERM_DIGITS: Final = 20
"""Decimal digits of the highest term, 2^64 - 1."""
TERM_MAX: Final = 2**64 - 1
SQL_TERM_MAX: Final = 2**63 - 1
POLL_S: Final = 0.001
POLL_MAX_S: Final = 0.02
TIMEOUT_MS: Final = 10_000
"""How long a newer term waits for requests with older terms. If they hang, an operator has to
intervene, because they may still write."""


def headers(term: int | None, slot: int = 0) -> dict[str, str]:
    """The HTTP headers or gRPC metadata that a primary sends with each request.

    >>> headers(17)
    {'x-coord-term': '17', 'x-coord-slot': '0'}
    """
    term = require_term(f"slot {slot}", term)
    return {TERM_HEADER: str(term), SLOT_HEADER: str(slot)}


def require_term(resource: str, term: int | None, maximum: int = TERM_MAX) -> int:
    """Raises StaleTerm for None, which `Member.term()` returns once the role is lost, and
    InvalidArgument for a value that is not a term."""
    if term is None:
        raise StaleTerm(
            f"{resource} refuses a write without a term: this member is not primary. Stop writing",
            resource=resource,
        )
    if isinstance(term, bool) or not isinstance(term, int) or not 0 <= term <= maximum:
        raise InvalidArgument(
            f"{resource}: {term!r} is not a term; pass member.term(), an integer up to {maximum}"
        )
    return term


def stale_term_error(resource: str, term: int, newest: int) -> StaleTerm:
    return StaleTerm(
        f"{resource} refuses term {term}: it has seen term {newest}, so there is a newer primary. "
        f"Stop writing; this process may have been paused for longer than its lease",
        resource=resource,
        term=term,
        newest=newest,
    )


class Fence:
    """The newest term that one resource has seen, and this process's requests in flight."""

    def __init__(self, resource: str) -> None:
        self.resource = resource
        self.newest = 0
        self._in_flight: Counter[int] = Counter()

    def enter(self, term: int | None) -> None:
        """Records that a request under this term has begun. Raises StaleTerm if a newer term has
        been seen. Wait until `is_clear` before the request writes."""
        term = require_term(self.resource, term)
        with MUTEX:
            if term < self.newest:
                raise stale_term_error(self.resource, term, self.newest)
            self.newest = term
            self._in_flight[term] += 1

    def leave(self, term: int) -> None:
        """Records that a request has ended. Call it once for each `enter` that returned."""
        with MUTEX:
            self._in_flight[term] -= 1
            if not self._in_flight[term]:
                del self._in_flight[term]

    def is_clear(self, term: int) -> bool:
        """Whether no request with an older term is in flight."""
        with MUTEX:
            return all(other >= term for other in self._in_flight)


class Fences:
    """One fence for each slot of a group, shared by threads, event loops and worker processes.

    With `directory`, all processes on this host that name it share the terms, which survive
    restarts. Without it, the workers of one server share them until that server restarts.
    """

    def __init__(
        self,
        group: str,
        slots: int = 1,
        timeout_ms: int = TIMEOUT_MS,
        *,
        directory: str | Path | None = None,
    ) -> None:
        self._fences = [Fence(f"{group}/{slot}") for slot in range(slots)]
        self._timeout_s = timeout_ms / 1000
        self._file = open_terms(group, directory)

    @contextmanager
    def admitted(self, slot: int, term: int | None) -> Iterator[None]:
        """Admits a request under this term, blocking the thread while it waits. Raises StaleTerm,
        or Unavailable if a request with an older term does not finish in time."""
        for delay in self._enter(slot, term):
            sleep(delay)
        try:
            yield
        finally:
            self._file.leave(slot)

    @asynccontextmanager
    async def admitted_task(self, slot: int, term: int | None) -> AsyncIterator[None]:
        """Like `admitted`, for an event loop."""
        for delay in self._enter(slot, term):
            await asyncio.sleep(delay)
        try:
            yield
        finally:
            self._file.leave(slot)

    def check(self, slot: int, term: int) -> None:
        """Raises StaleTerm if a newer term has arrived. Lets a long request end early."""
        resource = self._fence(slot).resource
        if require_term(resource, term) < (newest := self._file.newest(slot)):
            raise stale_term_error(resource, term, newest)

    def require_shared(self) -> None:
        """Raises Unavailable unless the terms are shared. Call it in a process that is known to be
        one of several workers."""
        if self._file.private_to == os.getpid():
            raise Unavailable(
                "this server's worker processes may not share their terms; "
                "pass the same `directory` to Fences in all of them"
            )

    def _enter(self, slot: int, term: int | None) -> Iterator[float]:
        """Yields the seconds to sleep between attempts, until the request is admitted."""
        fence = self._fence(slot)
        term = require_term(fence.resource, term)
        deadline, delay = monotonic_s() + self._timeout_s, POLL_S
        fence.enter(term)
        try:
            while not self._file.try_enter(slot, term):
                self.check(slot, term)
                if monotonic_s() >= deadline:
                    raise _blocked_error(fence, term)
                yield delay
                delay = min(2 * delay, POLL_MAX_S)
        finally:
            fence.leave(term)

    def _fence(self, slot: int) -> Fence:
        if not 0 <= slot < len(self._fences):
            raise InvalidArgument(f"there is no slot {slot}: Fences has slots={len(self._fences)}")
        return self._fences[slot]


def _blocked_error(fence: Fence, term: int) -> Unavailable:
    return Unavailable(
        f"{fence.resource}: a request of an older primary is still running, so term {term} must "
        f"wait; try again, or end that request"
    )


def parse_headers(request_headers: Mapping[str, str]) -> tuple[int, int]:
    """Returns (slot, term) from headers with lower-case names. Raises InvalidArgument."""
    term, slot = request_headers.get(TERM_HEADER, ""), request_headers.get(SLOT_HEADER, "0")
    if not (term.isdecimal() and term.isascii() and len(term) <= TERM_DIGITS):
        raise InvalidArgument(
            f"the request has no valid term: send the primary's term in {TERM_HEADER}"
        )
    if not (slot.isdecimal() and slot.isascii() and len(slot) <= TERM_DIGITS):
        raise InvalidArgument(f"{SLOT_HEADER} must be a number")
    return int(slot), int(term)
