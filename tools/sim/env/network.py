"""The simulated network: paths between machines, and the links between nodes.

A path can be blocked in one direction. A link behaves like a TCP connection: messages arrive in
order or not at all. Both ends notice a broken link, at once if the other process died and after a
second if it went silent. The link is re-established when the path is open again.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Protocol

from coord.core.ids import NodeName
from coord.store.v1 import peer_pb2
from tools.sim.env.clock import MS, SECOND, World
from tools.sim.env.rng import SimRandomSource

KEEPALIVE_US = SECOND
"""The time until keepalive closes a silent connection."""
HEADER_BYTES = 70
"""What IP, TCP and TLS add to a message."""


class NetworkHost(Protocol):
    """A process at one end of a link."""

    name: NodeName

    @property
    def alive(self) -> bool: ...

    address: str

    @property
    def running(self) -> bool:
        """Alive and not frozen."""
        ...

    def hello(self) -> peer_pb2.Hello: ...

    def accepts_peer(self, hello: peer_pb2.Hello) -> bool:
        """Whether it accepts a link from the peer that sent `hello`."""
        ...

    def receive(self, peer: NodeName, envelope: peer_pb2.Envelope) -> None: ...

    def link_up(self, peer: NodeName) -> None: ...

    def link_down(self, peer: NodeName) -> None: ...


REPLY_KINDS = {
    "vote_request": "vote_reply",
    "append": "append_reply",
    "snapshot_chunk": "append_reply",
}


def both_ways(host: str, others: Iterable[str]) -> list[tuple[str, str]]:
    return [path for other in others if other != host for path in ((host, other), (other, host))]


class StaleReplies:
    """Replays the previous Raft reply when the next request of the same kind is sent.

    TCP delivers nothing twice, but a reply can sit in a buffer until its request is obsolete. A
    node that counts it then has a vote or an acknowledgement that was not given in this term (D6).
    """

    def __init__(self) -> None:
        self._last: dict[tuple[NodeName, NodeName, str, bool], peer_pb2.Envelope] = {}

    def previous_reply(
        self, start: NodeName, end: NodeName, envelope: peer_pb2.Envelope
    ) -> peer_pb2.Envelope | None:
        """For a request, returns the previous reply of `end` to that kind. Records replies."""
        raft = envelope.raft
        kind = raft.WhichOneof("kind") or ""
        pre = raft.vote_request.pre or raft.vote_reply.pre
        if kind in REPLY_KINDS:
            return self._last.get((end, start, REPLY_KINDS[kind], pre))
        self._last[start, end, kind, pre] = envelope
        return None


class Network:
    def __init__(
        self, world: World, rng: SimRandomSource, delay_ms: float, jitter_ms: float
    ) -> None:
        self.delay_ms, self.jitter_ms = delay_ms, jitter_ms
        self._world = world
        self._rng = rng
        self._blocked: dict[tuple[str, str], int] = {}
        """How many faults block this direction."""
        self._hosts: dict[NodeName, NetworkHost] = {}
        self._links: dict[tuple[NodeName, NodeName], int] = {}
        """Pairs that are connected now, with the connection's number."""
        self._linked_us: dict[tuple[NodeName, NodeName], int] = {}
        """When each pair last connected, including links that have ended."""
        self._rejected: set[tuple[NodeName, NodeName]] = set()
        """Pairs whose handshake was rejected and that have a retry scheduled."""
        self._connections = 0
        self._changed_us = -1
        self.reorder_rate = 0.0
        """The fraction of peer messages that are delayed, reordered or duplicated. TCP does none of
        this, but safety must not depend on the transport."""
        self.stale_replies: StaleReplies | None = None
        self.slow_paths: dict[tuple[str, str], float] = {}
        """The longest extra delay in a direction, in ms."""
        self.path_delays_ms: dict[tuple[str, str], float] = {}
        """A constant extra delay in a direction."""
        self.bits_per_s: dict[tuple[str, str], float] = {}
        """The bandwidth of a link in one direction. A message waits for those before it."""
        self._sent_us: dict[tuple[str, str], int] = {}
        """When such a link will have sent all that it has queued."""
        self.lossy_paths: set[tuple[str, str]] = set()
        """The next message of `deliver_unordered` in this direction is lost."""
        self._arrived_us: dict[tuple[str, str], int] = {}
        self.heard_us: dict[tuple[NodeName, NodeName], int] = {}
        """When the newest message was sent that has arrived in a direction of a link."""
        self._on_death: dict[NodeName, list[Callable[[], None]]] = {}

    def address_of(self, node: NodeName) -> str:
        return self._hosts[node].address

    def reachable(self, start: str, end: str) -> bool:
        return (start, end) not in self._blocked

    def block(self, start: str, end: str) -> None:
        self._blocked[start, end] = self._blocked.get((start, end), 0) + 1
        self._path_changed(start, end)

    def block_all(self, paths: Sequence[tuple[str, str]]) -> Callable[[], None]:
        """Returns the repair."""
        for path in paths:
            self.block(*path)

        def repair() -> None:
            for path in paths:
                self.unblock(*path)

        return repair

    def separate(self, host: str, others: Iterable[str]) -> Callable[[], None]:
        """As `block_all`, for both directions between `host` and each of the others."""
        return self.block_all(both_ways(host, others))

    def unblock(self, start: str, end: str) -> None:
        left = self._blocked.get((start, end), 0) - 1
        if left > 0:
            self._blocked[start, end] = left
        else:
            self._blocked.pop((start, end), None)
        self._path_changed(start, end)

    def _path_changed(self, start: str, end: str) -> None:
        if start in self._hosts and end in self._hosts:
            self.links_changed()

    def heal(self) -> None:
        self._blocked.clear()
        self.slow_paths.clear()
        self.path_delays_ms.clear()
        self.bits_per_s.clear()
        self.lossy_paths.clear()
        self.links_changed()

    def deliver(
        self,
        start: str,
        end: str,
        call: Callable[[], None],
        lost: Callable[[], None] = lambda: None,
        queued_us: int = 0,
    ) -> None:
        """Delivers one message after a delay, in order. Calls `lost` instead if the path is blocked
        now or on arrival."""
        delay_us = queued_us + self._draw_delay_us((start, end))
        arrives_us = max(
            self._world.now_us + int(delay_us), self._arrived_us.get((start, end), 0) + 1
        )
        self._arrived_us[start, end] = arrives_us
        if self.reachable(start, end):
            self._world.at(arrives_us, lambda: call() if self.reachable(start, end) else lost())
        else:
            lost()

    def deliver_unordered(
        self, start: str, end: str, call: Callable[[], None], lost: Callable[[], None]
    ) -> None:
        """As `deliver`, but later messages may overtake this one."""
        path, blocked = (start, end), self._blocked
        if path in blocked or path in self.lossy_paths:
            self.lossy_paths.discard(path)
            lost()
            return
        self._world.after(self._draw_delay_us(path), lambda: lost() if path in blocked else call())

    def _draw_delay_us(self, path: tuple[str, str]) -> float:
        spread_ms = self.jitter_ms + self.slow_paths.get(path, 0)
        delay_ms = self.delay_ms + self.path_delays_ms.get(path, 0)
        return (delay_ms + self._rng.fraction() * spread_ms) * MS

    # ---- the nodes' links ----

    def add(self, host: NetworkHost) -> None:
        self._hosts[host.name] = host

    def send(self, start: NodeName, end: NodeName, envelope: peer_pb2.Envelope) -> None:
        pair = (start, end) if start < end else (end, start)
        number = self._links.get(pair)
        if number is None:
            return
        sent_us = self._world.now_us

        def arrive() -> None:
            if self._links.get(pair) == number:
                self._hand_over(start, end, envelope, sent_us)

        if self.stale_replies is not None:
            stale = self.stale_replies.previous_reply(start, end, envelope)
            if stale is not None:
                self.deliver(end, start, partial(self._hand_over, end, start, stale, sent_us))
        if self.reorder_rate and self._rng.happens(self.reorder_rate):
            late_us = (self.delay_ms + self.jitter_ms) * MS * 100 * self._rng.fraction() ** 3
            late_us += self.path_delays_ms.get((start, end), 0) * MS  # No copy is faster than that.
            self._world.after(late_us, lambda: arrive() if self.reachable(start, end) else None)
            if self._rng.happens(0.5):
                return
        self.deliver(start, end, arrive, queued_us=self._enqueue((start, end), envelope))

    def _hand_over(
        self, start: NodeName, end: NodeName, envelope: peer_pb2.Envelope, sent_us: int
    ) -> None:
        if sent_us > self.heard_us.get(path := (start, end), 0):
            self.heard_us[path] = sent_us
        self._hosts[end].receive(start, envelope)

    def _enqueue(self, path: tuple[str, str], envelope: peer_pb2.Envelope) -> int:
        """Returns the time until the message's last byte has left."""
        if path not in self.bits_per_s:
            return 0
        now_us, bits = self._world.now_us, 8 * (envelope.ByteSize() + HEADER_BYTES)
        start_us = max(now_us, self._sent_us.get(path, 0))
        self._sent_us[path] = start_us + int(bits / self.bits_per_s[path] * SECOND)
        return self._sent_us[path] - now_us

    def linked_us(self, one: NodeName, other: NodeName) -> int:
        """When the current link of two nodes was established; the far future if there is none."""
        pair = (one, other) if one < other else (other, one)
        return self._linked_us[pair] if pair in self._links else 1 << 62

    def links_changed(self) -> None:
        """Schedules link updates after a path or a process has changed state."""
        if self._changed_us == self._world.now_us:
            return
        self._changed_us = self._world.now_us
        self._world.after(MS, self._update_links)
        self._world.after(KEEPALIVE_US, lambda: self._update_links(keep_silent_links=False))

    def _update_links(self, *, keep_silent_links: bool = True) -> None:
        names = sorted(self._hosts)
        for index, first in enumerate(names):
            for second in names[index + 1 :]:
                self._update_link((first, second), keep_silent_links)

    def _update_link(self, pair: tuple[NodeName, NodeName], keep_silent_links: bool) -> None:
        first, second = (self._hosts[name] for name in pair)
        usable = (
            first.running
            and second.running
            and self.reachable(*pair)
            and self.reachable(pair[1], pair[0])
        )
        dead = not (first.alive and second.alive)
        if pair in self._links:
            if dead or (not usable and not keep_silent_links):
                self.cut(pair)
        elif usable:
            self._connections += 1
            number = self._connections

            def connect() -> None:
                ok = first.running and second.running and pair not in self._links
                if not (ok and self.reachable(*pair) and self.reachable(pair[1], pair[0])):
                    return
                if first.accepts_peer(second.hello()) and second.accepts_peer(first.hello()):
                    self._links[pair] = number
                    for path in (pair, pair[::-1]):  # What the last link had queued is gone.
                        if self._sent_us.pop(path, 0):
                            self._arrived_us.pop(path, None)
                    self._linked_us[pair] = self._world.now_us
                    first.link_up(second.name)
                    second.link_up(first.name)
                elif pair not in self._rejected:
                    self._rejected.add(pair)
                    self._world.after(KEEPALIVE_US, retry)

            def retry() -> None:
                self._rejected.discard(pair)
                self._update_link(pair, keep_silent_links=True)

            self._world.after(self._rng.between(2, 150) * MS, connect)

    def on_death(self, name: NodeName, reset: Callable[[], None]) -> None:
        """Calls `reset` when the node's present process ends: for clients' connections."""
        self._on_death.setdefault(name, []).append(reset)

    def reset_clients(self, name: NodeName) -> None:
        """Resets the clients' connections to a node."""
        for reset in self._on_death.pop(name, ()):
            reset()

    def died(self, name: NodeName) -> None:
        """Closes the links of a process that has exited, even if it restarts immediately."""
        self.reset_clients(name)
        for pair in [pair for pair in self._links if name in pair]:
            del self._links[pair]
            other = self._hosts[pair[pair[0] == name]]
            self._world.after(MS, partial(self._notify_link_down, other, name))
        self.links_changed()

    def _notify_link_down(self, host: NetworkHost, peer: NodeName) -> None:
        if host.alive:
            host.link_down(peer)

    def cut(self, pair: tuple[NodeName, NodeName]) -> None:
        """Closes a link. Messages in flight are lost."""
        if self._links.pop(pair, None) is not None:
            for name, other in (pair, pair[::-1]):
                if self._hosts[name].alive:
                    self._hosts[name].link_down(other)
            self.links_changed()
