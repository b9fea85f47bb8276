"""Decides which heartbeats carry the member's diagnostics.

Only the leader keeps them, in memory. An acknowledgement shows that the leader of that Raft term
has received the heartbeat, so they are sent until then, and again to each new leader.
"""

from coord.api.v1 import member_pb2, types_pb2
from coord.core.warnings import StatusWarning
from coord.wire.warnings import add_warnings, warnings_of


class DiagnosticsSender:
    def __init__(self) -> None:
        self._diagnostics: types_pb2.Diagnostics | None = None
        self._warning: StatusWarning | None = None
        self._session = b""
        self._raft_term = 0
        """That of the last acknowledgement."""
        self._first: int | None = None
        """From this sequence number on, every heartbeat has carried them."""
        self._delivered = False

    def set(self, diagnostics: types_pb2.Diagnostics) -> None:
        self._diagnostics = diagnostics
        self._send_again()

    def set_warning(self, warning: StatusWarning | None) -> None:
        """The SDK's own, beside those of `set`."""
        if warning != self._warning:
            self._warning = warning
            self.set(self._diagnostics or types_pb2.Diagnostics())

    def _send_again(self) -> None:
        self._first, self._delivered = None, False

    def add_to(self, beat: member_pb2.Beat) -> None:
        if self._diagnostics is None:
            return
        if beat.session_id != self._session:
            self._session = beat.session_id
            self._send_again()
        if not self._delivered:
            beat.diagnostics.CopyFrom(self._diagnostics)
            if self._warning:
                del beat.diagnostics.warnings[:], beat.diagnostics.warning_details[:]
                add_warnings(beat.diagnostics, [self._warning, *warnings_of(self._diagnostics)])
            if self._first is None:
                self._first = beat.sequence

    def acked(self, ack: member_pb2.Ack, header: types_pb2.ResponseHeader) -> None:
        if ack.session_id != self._session:
            return
        if header.raft_term != self._raft_term:
            self._raft_term = header.raft_term
            self._send_again()
        elif self._first is not None and ack.sequence >= self._first:
            self._delivered = True
