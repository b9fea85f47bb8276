"""Tells one node's refusal of a caller from the cluster's.

Each node has its own access rules, so the nodes disagree while a token or a role is being changed.
"""

from collections.abc import Callable
from typing import Any

import grpc.aio
from google.protobuf.message import Message

from coord.client.transport.hedging import SINGLE_ADDRESS_ATTEMPTS
from coord.client.transport.pool import ChannelPool
from coord.errors import ACCESS_ERRORS, CoordError, Unauthenticated
from coord.system.timeouts import scaled

WAIT_MS = 2_000
"""How long nodes that neither refuse nor serve are waited for. It outlasts an election."""
RETRY_MS = 1_000
"""A node that has refused is not asked again sooner."""


class Refusals:
    """The failed attempts of one operation since its last success."""

    def __init__(self, pool: ChannelPool, wait_ms: int = WAIT_MS) -> None:
        self._pool = pool
        self._wait_ms = wait_ms
        self._tried: set[str] = set()
        self._refused: dict[str, tuple[CoordError, int]] = {}
        """The endpoints whose latest answer is a refusal, with its time."""
        self._count = 0
        self._since_ms: int | None = None
        """Since when `prevailing` has had a result."""

    def pick(self) -> tuple[str, int]:
        """As `Endpoints.pick`."""
        now = self._pool.clock.member_ms()
        recent = [name for name, (_, at_ms) in self._refused.items() if now < at_ms + RETRY_MS]
        return self._pool.endpoints.pick(now, recent)

    def mark_failed(self, endpoint: str) -> None:
        """A refusal causes no backoff, which would delay the client's permitted calls too."""
        if endpoint in self._refused:
            self._pool.endpoints.postpone(endpoint)
        else:
            self._pool.endpoints.mark_failed(endpoint, self._pool.clock.member_ms())

    def add(self, endpoint: str, error: CoordError | None) -> CoordError | None:
        """Records a failure of any kind. Returns a refusal if the caller should give up."""
        now, endpoints = self._pool.clock.member_ms(), set(self._pool.endpoints)
        self._tried.add(endpoint)
        self._refused.pop(endpoint, None)
        if error and (isinstance(error, ACCESS_ERRORS) or "unusable" in error.facts):
            self._refused[endpoint] = error, now
            self._count += 1
        if (refusal := self.prevailing()) is None:
            self._since_ms = None
            return None
        if self._since_ms is None:
            self._since_ms = now
        if len(endpoints) == 1 and isinstance(refusal, Unauthenticated):
            return refusal if self._count >= SINGLE_ADDRESS_ATTEMPTS else None
        has_waited = now >= self._since_ms + scaled(self._wait_ms)
        return refusal if endpoints.issubset(self._tried if has_waited else self._refused) else None

    def denied_by(self) -> str:
        """One of the endpoints whose access rules refuse the caller, or an empty string."""
        refused = self._refused.items()
        names = (name for name, (error, _) in refused if isinstance(error, ACCESS_ERRORS))
        return min((*names, *self._pool.denied_survey), default="")

    def prevailing(self) -> CoordError | None:
        """A refusal, if at least half of the endpoints have given one."""
        endpoints = list(self._pool.endpoints)
        errors = [self._refused[name][0] for name in endpoints if name in self._refused]
        if 2 * len(errors) < len(endpoints):
            return None
        return next((error for error in errors if isinstance(error, ACCESS_ERRORS)), None)


async def call_past_refusals(
    pool: ChannelPool,
    endpoint: str,
    stub: Callable[[grpc.aio.Channel], object],
    method: str,
    request: Message,
    timeout_s: float,
) -> Any:
    """As `ChannelPool.call`, but if that node refuses the caller, each other one is tried once."""
    errors: list[CoordError] = []
    for name in dict.fromkeys([endpoint, *pool.endpoints]):
        try:
            return await pool.call(name, stub, method, request, timeout_s)
        except CoordError as error:
            errors.append(error)
            if not isinstance(errors[0], ACCESS_ERRORS):
                break
    raise next((error for error in errors if not isinstance(error, ACCESS_ERRORS)), errors[0])
