"""The example service: whatever is killed or frozen, one primary, and right accounts."""

import asyncio
import signal
from pathlib import Path

import coord
from examples.payments.customers import post
from tools.harness.payments import Stage

TIMEOUT_S = 30


async def paid(stage: Stage, more: int = 20) -> None:
    """Waits until customers got some more payments through."""
    enough = len(stage.acknowledged) + more
    async with asyncio.timeout(TIMEOUT_S):
        while len(stage.acknowledged) < enough:  # noqa: ASYNC110 -- told by another process
            await asyncio.sleep(0.01)


async def test_payments_go_on_whatever_is_killed(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage:
        first = await stage.reign()
        await stage.open_doors()
        await paid(stage)

        await stage.cluster.kill(await stage.cluster.leader())
        await stage.cluster.leader()
        await paid(stage)
        assert (await stage.reign()).claim.term == first.claim.term

        await stage.kill_gateway(first.gateway)
        await stage.reign(after_term=first.claim.term)
        await paid(stage)

        await stage.close_doors()
        assert stage.accounts()[1:] == (0, 0)
        assert stage.overlaps() == 0


async def test_a_gateway_frozen_past_its_lease_wakes_up_without_authority(tmp_path: Path) -> None:
    async with Stage(tmp_path) as stage, coord.Client(stage.cluster.endpoints) as client:
        old, primary = await stage.reign(), await client.primary("payments")
        assert primary is not None
        frozen = stage.gateways[old.gateway]
        frozen.send_signal(signal.SIGSTOP)
        # Asked while it sleeps, it finds the question when it wakes up.
        asked = asyncio.create_task(post(primary.address, {"id": "late", "amount": 1}))
        await stage.reign(after_term=old.claim.term)
        frozen.send_signal(signal.SIGCONT)
        async with asyncio.timeout(TIMEOUT_S):
            assert not await asked
        assert not stage.booked()
        assert stage.overlaps() == 0
