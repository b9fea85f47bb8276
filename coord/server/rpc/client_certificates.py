"""The certificates that this node's clients use, for its report.

TLS checks a certificate only when a connection opens, so a member works on with an expired one
until it has to connect again. Its node sees the certificate, whatever version the member has.

A call costs a few dictionary operations, and a message on a stream costs nothing. Each certificate
is parsed once, in a thread.
"""

import asyncio
from collections import Counter, OrderedDict
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final, NamedTuple

from coord.interfaces import Clock
from coord.server.rpc.context import Context, peer_host
from coord.store.v1 import peer_pb2
from coord.tls.expiry import short_lived_ends
from coord.wire.certificates import in_use

REMEMBER_S: Final = 600.0
"""How long a certificate is reported after its last call or stream has ended."""
REMEMBERED_MAX: Final = 1_000
PARSED_PER_REPORT: Final = 100
"""So that thousands of members that connect at once do not compete with the parsing."""


class _Use(NamedTuple):
    host: str
    chain: bytes
    renewed: bytes = b""
    """The chain that the client has announced for its next connection."""


class _Parsed(NamedTuple):
    ca: bytes
    name: str = ""
    ends_s: tuple[tuple[str, int], ...] = ()
    short_lived: frozenset[int] = frozenset()


@dataclass(slots=True)
class _TlsConnection:
    use: _Use
    streams: set[asyncio.Task[Any]] = field(default_factory=set)


class ClientCertificates:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._connections: dict[str, _TlsConnection] = {}
        """Those with open streams, by the client's address and port."""
        self._connected: Counter[_Use] = Counter()
        self._seen_s: OrderedDict[_Use, float] = OrderedDict()
        """Oldest first."""
        self._parsed: dict[_Use, _Parsed] = {}
        self._parsing: asyncio.Task[None] | None = None

    def note_call(self, context: Context, chain: bytes, *, is_stream: bool) -> None:
        """`chain` is in PEM. A stream lasts as long as the current task."""
        peer = context.peer()
        connection = self._connections.get(peer)
        if connection is None:
            use = _Use(peer_host(context), chain)
            if not is_stream:
                self._remember(use)
                return
            connection = self._connections[peer] = _TlsConnection(use)
            self._connected[use] += 1
        if is_stream and (task := asyncio.current_task()):
            connection.streams.add(task)
            task.add_done_callback(lambda task: self._end_stream(peer, task))

    def note_renewal(self, context: Context, renewed: bytes) -> None:
        """The client of this call keeps its connection, but would open the next with `renewed`."""
        if connection := self._connections.get(context.peer()):
            self._disconnect(connection.use)
            connection.use = connection.use._replace(renewed=renewed)
            self._connected[connection.use] += 1

    def add_to_report(self, report: peer_pb2.NodeReport, ca: bytes) -> None:
        """`ca`: the CAs that the node trusts. New certificates appear in a later report."""
        oldest_s = self._clock.engine_s() - REMEMBER_S
        while self._seen_s and next(iter(self._seen_s.values())) < oldest_s:
            self._seen_s.popitem(last=False)
        uses, parsed = [*self._connected, *self._seen_s], self._parsed
        self._parsed = parsed = {use: parsed[use] for use in uses if use in parsed}
        due = (use for use in uses if use not in parsed or parsed[use].ca != ca)
        if self._parsing is None and (batch := list(islice(due, PARSED_PER_REPORT))):
            self._parsing = asyncio.create_task(self._parse(batch, ca))
        found = (
            (end_s, one.name, use.host, kind, use in self._connected)
            for use, one in parsed.items()
            for kind, end_s in one.ends_s
        )
        for end_s, name, host, kind, connected in in_use(
            found, report.certificates_expire_s.items()
        ):
            report.client_certificates.add(
                name=name, host=host, kind=kind, expires_s=end_s, connected=connected
            )
        listed = {one.expires_s for one in report.client_certificates}
        short_lived = (end_s for one in parsed.values() for end_s in one.short_lived)
        report.short_lived_ends_s.extend(listed.intersection(short_lived))

    async def _parse(self, uses: list[_Use], ca: bytes) -> None:
        try:
            parsed = await asyncio.to_thread(lambda: {use: _parse(use, ca) for use in uses})
            self._parsed.update(parsed)
        finally:
            self._parsing = None

    def _end_stream(self, peer: str, task: asyncio.Task[Any]) -> None:
        connection = self._connections[peer]
        connection.streams.remove(task)
        if not connection.streams:
            del self._connections[peer]
            self._disconnect(connection.use)
            self._remember(connection.use)

    def _disconnect(self, use: _Use) -> None:
        self._connected[use] -= 1
        if not self._connected[use]:
            del self._connected[use]

    def _remember(self, use: _Use) -> None:
        self._seen_s[use] = self._clock.engine_s()
        self._seen_s.move_to_end(use)
        if len(self._seen_s) > REMEMBERED_MAX:
            self._seen_s.popitem(last=False)


def _parse(use: _Use, ca: bytes) -> _Parsed:
    """A renewed certificate counts only if a trusted CA has issued it to the same name. Behind a
    proxy, the connection's certificate is not the caller's."""
    # Imported late: `cryptography` takes 15 MB of memory, which nodes without TLS do not need.
    from coord.config.cert_checks import client_expiry

    name, ends_s = client_expiry(ca, use.chain)
    if use.renewed:
        new_name, new_ends_s = client_expiry(ca, use.renewed)
        if new_name == name and "ca" in new_ends_s:
            ends_s = new_ends_s
    short_lived = short_lived_ends(use.chain) | short_lived_ends(use.renewed)
    return _Parsed(ca, name, tuple(ends_s.items()), short_lived)
