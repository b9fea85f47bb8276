"""The budgets of the gRPC port: what each class of request may use of the node.

Raft messages, lease renewals and an occasional `GetStatus` run unmetered.

All other work runs in one of three shares of the event loop, so that a flood of one class does not
delay the others. Budgets are divided between clients. A client is an identity; a connection where
nodes run without authentication; and a source address for health and reflection, which need no
credentials.
"""

from collections.abc import Coroutine, Hashable
from math import inf
from typing import Any, Final

from coord.limits.quota import Quota
from coord.limits.scheduler import LoopShare
from coord.system import SystemClock

READS_SHARE: Final = 0.25
COMMANDS_SHARE: Final = 0.4
EXCESS_SHARE: Final = 0.1
CALL_OVERHEAD_S: Final = 100e-6
"""gRPC's own work for a call or message, which happens outside of the handler."""
REPLY_COST_S_PER_BYTE: Final = 10e-9
"""Copying, encrypting and sending a reply. It also keeps replies that are forwarded between nodes
below 25 MB/s, because they use the same connection as Raft."""

RECONNECT_GAP_S: Final = 0.05
"""Session streams that open less than this apart are members that reconnect together."""
RECONNECT_PRIORITY_S: Final = 3.0
"""Reads wait at most this long for them, and at most `RECONNECT_SHARE` of the time."""
RECONNECT_SHARE: Final = 0.25

STATUS_GAP_S: Final = 5.0
"""From the end of one `GetStatus` that runs outside of the shares to the start of the next."""

STREAMS_PER_CLIENT: Final = 5_000
CALLS_PER_CLIENT: Final = 1_000
LARGE_BYTES: Final = 8 << 10
"""Larger messages count against `CallAdmission.buffers`, and are parsed only within a share."""


class CallAdmission:
    def __init__(self) -> None:
        self.clock = clock = SystemClock()
        self.reads = LoopShare(clock, READS_SHARE, overhead_s=CALL_OVERHEAD_S)
        self.commands = LoopShare(clock, COMMANDS_SHARE, overhead_s=CALL_OVERHEAD_S)
        """Changes by operators, members' requests other than heartbeats, and large messages."""
        self.excess = LoopShare(clock, EXCESS_SHARE, overhead_s=CALL_OVERHEAD_S)
        """Heartbeats that no lease needs."""

        self._stream_opened_s = self._paused_until_s = float("-inf")
        self._priority_s = RECONNECT_PRIORITY_S
        self._status_due_s = -inf

        # A member has a stream to each of up to three nodes.
        self.sessions = Quota("Session streams", per_client=3 * STREAMS_PER_CLIENT, total=30_000)
        self.member_calls = Quota("open member calls", per_client=STREAMS_PER_CLIENT, total=20_000)
        self.member_commands = Quota("pending member requests", per_client=5_000, total=20_000)
        self.watches = Quota("Watch streams", per_client=STREAMS_PER_CLIENT, total=10_000)
        self.calls = Quota("open calls", per_client=CALLS_PER_CLIENT, total=2_000)
        self.public_streams = Quota("health and reflection streams", per_client=200, total=1_000)
        self.public_reads = Quota(
            "health and reflection calls that wait for a request", per_client=16, total=32
        )
        """gRPC buffers up to the largest allowed message for each call that is being read."""
        self.buffers = Quota(
            "bytes of queued requests and unsent replies", per_client=16 << 20, total=64 << 20
        )

    def session_stream_opened(self) -> None:
        """Pauses reads while many members reconnect, because their leases are running out."""
        now_s = self.clock.engine_s()
        gap_s, self._stream_opened_s = now_s - self._stream_opened_s, now_s
        self._priority_s = min(RECONNECT_PRIORITY_S, self._priority_s + gap_s * RECONNECT_SHARE)
        if gap_s < RECONNECT_GAP_S <= self._priority_s:
            self._priority_s -= min(RECONNECT_GAP_S, now_s + RECONNECT_GAP_S - self._paused_until_s)
            self._paused_until_s = now_s + RECONNECT_GAP_S
            self.reads.pause(RECONNECT_GAP_S)

    def is_exempt(self, method: str) -> bool:
        """Whether to use `run_exempt` now, instead of a share. Operators need the status most from
        a node that is short of CPU, where the share of reads makes it take four times as long.
        Members that reconnect still go first."""
        due_s = max(self._status_due_s, self._paused_until_s)
        return method == "GetStatus" and self.clock.engine_s() >= due_s

    async def run_exempt(self, work: Coroutine[Any, Any, bytes]) -> bytes:
        self._status_due_s = inf
        try:
            return await work
        finally:
            self._status_due_s = self.clock.engine_s() + STATUS_GAP_S

    def charge_reply(self, client: Hashable, reply: bytes) -> None:
        self.reads.charge(client, len(reply) * REPLY_COST_S_PER_BYTE)
