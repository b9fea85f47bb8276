"""What ends a member's wait for its routers and sessions."""

import asyncio
from types import SimpleNamespace

import pytest

from coord.api.v1 import member_pb2
from coord.client.lease.tracker import LeaseTracker
from coord.client.member.withdrawal import WithdrawalRunner
from coord.client.runtime.change_signal import ChangeSignal
from coord.errors import InvalidArgument, Unavailable
from tools.polling import eventually

IN_USE = member_pb2.WithdrawResponse()
SESSIONS = member_pb2.WithdrawResponse(drained=True, close_sessions=True)


@pytest.mark.parametrize(
    ("answer", "lease_ms", "end_ms", "warning"),
    [
        pytest.param(IN_USE, 60_000, 12_000, "", id="a router never drains"),
        pytest.param(SESSIONS, 60_000, 10_000, "still open after 10 s", id="a session never ends"),
        pytest.param(SESSIONS, 3_000, 2_000, "not renewed", id="the lease is at risk"),
        pytest.param(
            Unavailable("no leader"), 60_000, 5_000, "not answered", id="the nodes are gone"
        ),
        pytest.param(InvalidArgument("refused"), 60_000, 0, "", id="the leader refuses"),
    ],
)
async def test_the_wait_ends(answer, lease_ms, end_ms, warning, monkeypatch, caplog):
    monkeypatch.setattr("coord.client.member.withdrawal.REPEAT_MS", 1)
    now_ms, stopping = 0, []

    async def call(endpoint, stub, method, request, timeout_s):
        stopping.append(request.stopping)
        if isinstance(answer, Exception):
            raise answer
        return answer

    tracker = LeaseTracker()
    tracker.opened(0, b"session", lease_ms=lease_ms, heartbeat_ms=1000, drift_ppm=0)
    clock = SimpleNamespace(member_ms=lambda: now_ms)
    pool = SimpleNamespace(clock=clock, call=call, makes_calls=True, endpoints=["node"])
    withdrawal = WithdrawalRunner(
        tracker, pool, ChangeSignal(), lambda: "node", asyncio.Event().wait
    )
    withdrawal.request_timeout_ms = 10_000
    waiting = asyncio.create_task(withdrawal.run(lambda: True))
    try:
        while now_ms < end_ms:
            stopping.clear()
            await eventually(lambda: len(stopping) > 3, interval_s=0.001)
            assert not waiting.done()
            now_ms += 1000
        await asyncio.wait_for(waiting, 30)
        await eventually(lambda: stopping[-1])
        await eventually(lambda: warning in caplog.text)

        tracker.serving.not_serving, now_ms = "its standby is stalled", 0
        await withdrawal.run(lambda: True)
        await eventually(lambda: "its standby is stalled" in caplog.text)
        assert caplog.text.count("may cut") == 1 + bool(warning)
    finally:
        withdrawal.close()
