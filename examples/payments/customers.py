"""Clients that pay continuously, and retry each payment until it is acknowledged.

    python customers.py

They find the primary gateway through a coord watch, so after a failover they switch at once instead
of waiting for a timeout. A payment keeps its ID across retries.
"""

import argparse
import asyncio
import json
import signal
import time
import uuid

import coord

GROUP = "payments"
REFUSED_PAUSE_S = 0.05
"""The pause before retrying a gateway that failed or refused, unless the primary changes first."""


class PrimaryTracker:
    """Tracks the current primary through a watch."""

    def __init__(self) -> None:
        self.primary: coord.Primary | None = None
        self._changed = asyncio.Event()

    async def follow(self, client: coord.Client) -> None:
        async for change in client.watch(GROUP):
            if change.primary() != self.primary:
                self.primary = change.primary()
                self._changed.set()
                self._changed = asyncio.Event()

    async def wait_for_primary(self) -> coord.Primary:
        while self.primary is None:
            await self._changed.wait()
        return self.primary

    async def replaced(self, primary: coord.Primary) -> None:
        """Wait until `primary` is no longer the primary."""
        while self.primary == primary:
            await self._changed.wait()


async def post(address: str, order: dict[str, object]) -> bool:
    """Try once. After False or OSError it is unknown whether the payment was booked."""
    host, _, port = address.rpartition(":")
    body = json.dumps(order).encode()
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        writer.write(b"POST /pay HTTP/1.0\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
        response = await reader.read()
        return response.split(b" ", 2)[1:2] == [b"200"]
    finally:
        writer.close()


async def pay(tracker: PrimaryTracker, order: dict[str, object]) -> tuple[str, int]:
    """Retry until the payment is acknowledged. Return its gateway and the failed attempts."""
    failed = 0
    while True:
        primary = await tracker.wait_for_primary()
        replaced = asyncio.create_task(tracker.replaced(primary))
        attempt = asyncio.create_task(post(primary.address, order))
        try:
            await asyncio.wait({attempt, replaced}, return_when=asyncio.FIRST_COMPLETED)
            if attempt.done() and attempt.exception() is None and attempt.result():
                return primary.member, failed
            failed += 1
            await asyncio.wait({replaced}, timeout=REFUSED_PAUSE_S)
        finally:
            attempt.cancel()
            replaced.cancel()


async def run_customer(tracker: PrimaryTracker, pause_s: float, closing: asyncio.Event) -> None:
    while not closing.is_set():
        order: dict[str, object] = {"id": str(uuid.uuid4()), "amount": 1}
        started = time.monotonic()
        gateway, failed = await pay(tracker, order)
        took_ms = round((time.monotonic() - started) * 1000, 1)
        result = {"paid": order["id"], "by": gateway, "failed": failed, "ms": took_ms}
        print(json.dumps(result), flush=True)
        await asyncio.sleep(pause_s)


async def run(customers: int, pause_s: float) -> None:
    """Pay until SIGTERM or Ctrl-C, then finish the payments in progress."""
    closing = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, closing.set)
    tracker = PrimaryTracker()
    async with coord.Client() as client:
        following = asyncio.create_task(tracker.follow(client))
        await asyncio.gather(*(run_customer(tracker, pause_s, closing) for _ in range(customers)))
        following.cancel()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Send payments to the primary gateway.")
    parser.add_argument("--customers", type=int, default=4, help="concurrent clients")
    parser.add_argument("--pause", type=float, default=0.02, help="seconds between payments")
    args = parser.parse_args()
    asyncio.run(run(args.customers, args.pause))
