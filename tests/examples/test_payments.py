"""The payment example keeps one primary and a correct ledger through kills and freezes."""

import asyncio
import json
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import coord
from coord.daemon.local import LocalCluster
from examples.payments import demo
from examples.payments.customers import post
from examples.payments.gateway import Ledger
from examples.workers.worker import Jobs
from tools.harness.payments import SETTINGS, PaymentService

pytestmark = pytest.mark.slow

TIMEOUT_S = 30


async def wait_for_payments(service: PaymentService, more: int = 20) -> None:
    """Wait until more payments are acknowledged."""
    enough = len(service.acknowledged) + more
    async with asyncio.timeout(TIMEOUT_S):
        while len(service.acknowledged) < enough:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("store", [Ledger, Jobs])
def test_several_programs_create_their_shared_file_at_once(store, tmp_path):
    with ThreadPoolExecutor(4) as pool:
        for number in range(10):
            assert all(pool.map(store, [tmp_path / f"{number}.db"] * 4))


async def test_payments_continue_after_the_leader_and_the_primary_are_killed(
    tmp_path: Path,
) -> None:
    async with PaymentService(tmp_path) as service:
        first = await service.wait_for_primary()
        await service.start_clients()
        await wait_for_payments(service)

        await service.cluster.kill(await service.cluster.leader())
        await service.cluster.leader()
        await wait_for_payments(service)
        assert (await service.wait_for_primary()).claim.term == first.claim.term

        await service.kill_gateway(first.gateway)
        await service.wait_for_primary(after_term=first.claim.term)
        await wait_for_payments(service)

        await service.stop_clients()
        assert service.accounts()[1:] == (0, 0)
        assert service.overlaps() == 0


async def test_a_gateway_frozen_past_its_lease_refuses_payments(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "coord", nodes=1, settings=SETTINGS)
    async with (
        PaymentService(tmp_path, cluster) as service,
        coord.Client(service.cluster.endpoints) as client,
    ):
        old, primary = await service.wait_for_primary(), await client.primary("payments")
        assert primary is not None
        frozen = service.gateways[old.gateway]
        frozen.send_signal(signal.SIGSTOP)
        # The request waits in the socket until the gateway resumes.
        request = asyncio.create_task(post(primary.address, {"id": "late", "amount": 1}))
        await service.wait_for_primary(after_term=old.claim.term)
        frozen.send_signal(signal.SIGCONT)
        async with asyncio.timeout(TIMEOUT_S):
            assert not await request
        assert not service.booked()
        assert service.overlaps() == 0


@pytest.mark.needs("haproxy")
async def test_the_demos_callers_do_not_notice_its_switchover(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(demo, "KILLS", {})  # The tests above cover those.
    assert await demo.run_demo(tmp_path, as_json=True, keep=False)
    result = json.loads(capsys.readouterr().out)
    assert result["callers"]["router"]
    assert result["payments"]["acknowledged"] > 0
    assert result["switchover"]["failed"] == 0
