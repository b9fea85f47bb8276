"""The SDK in a process that can start no thread for a moment."""

import asyncio
from weakref import WeakKeyDictionary

import pytest

import coord
from coord.client.callbacks.blocking_calls import CallbackThread
from coord.client.callbacks.watchdog import CallbackWatchdog
from coord.client.runtime import fork
from coord.errors import Unavailable
from tests.support.shortages import lose_thread, refuse_thread, without_threads
from tools.polling import eventually

pytestmark = pytest.mark.parametrize("start", [refuse_thread, lose_thread])


async def test_a_callback_runs_after_the_shortage(start):
    thread, calls = CallbackThread("test"), []
    with without_threads(start):
        call = asyncio.create_task(thread.call(calls.append, "demoted"))
        await asyncio.sleep(0)
    await asyncio.wait_for(call, 10)
    thread.stop()
    assert calls == ["demoted"]


async def test_the_watchdog_starts_after_the_shortage(start):
    checked = []

    class Work:
        def check(self, elapsed_ms):
            checked.append(elapsed_ms)

    with without_threads(start):
        CallbackWatchdog().watch(Work())
    await eventually(lambda: checked)


async def test_the_first_connection_is_refused(start, monkeypatch):
    monkeypatch.setattr(fork, "_users", WeakKeyDictionary())
    member = coord.Member("payments", "a", endpoints="127.0.0.1:1", host_clock="off")
    with without_threads(start), pytest.raises(Unavailable, match="gRPC cannot start now"):
        await member.start()
