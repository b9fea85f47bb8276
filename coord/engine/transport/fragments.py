"""Large messages outside Raft travel in fragments, so that heartbeats and replies can pass them.

These are forwarded commands, forwarded calls and their responses. None depends on the order of
messages. Raft limits its own bulk data, because its messages must stay in order.
"""

from collections import deque
from collections.abc import Callable, Iterator

from coord.engine.window import Window
from coord.store.v1 import peer_pb2

BULK_KINDS = ("forward", "call", "answered")
BULK_BYTES = 1024
"""A message up to this size is sent at once."""


def is_bulk(envelope: peer_pb2.Envelope, size: int) -> bool:
    return size > BULK_BYTES and envelope.node_message.WhichOneof("kind") in BULK_KINDS


class FragmentSender:
    """The queue of one link's large messages. The link bounds `queued_bytes`."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.queued_bytes = 0
        self._now_s = now_s
        self._messages: dict[bytes, None] = {}
        self._offset = 0
        self._window = Window()
        self._in_flight: deque[tuple[float, int]] = deque()

    def add(self, message: bytes) -> None:
        """Drops a repetition of a message that is still queued."""
        if not self._messages and not self._in_flight:
            self._window = Window()  # Nothing has measured the link in the meantime.
        if message not in self._messages:
            self._messages[message] = None
            self.queued_bytes += len(message)

    def record_receipt(self) -> None:
        if self._in_flight:
            sent_s, size = self._in_flight.popleft()
            self._window.in_flight -= size
            self._window.record_reply(sent_s, self._now_s())

    def take(self) -> Iterator[peer_pb2.Fragment]:
        """The fragments that may be sent now."""
        while self._messages and self._window.room:
            message = next(iter(self._messages))
            data = message[self._offset : self._offset + self._window.piece]
            self._offset += len(data)
            if last := self._offset == len(message):
                del self._messages[message]
                self._offset = 0
            self.queued_bytes -= len(data)
            self._window.record_send(len(data))
            self._in_flight.append((self._now_s(), len(data)))
            yield peer_pb2.Fragment(data=data, last=last)
