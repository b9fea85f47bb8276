"""In a second event loop, the asyncio classes work or raise Conflict."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import coord
from coord.client.records import HEALTH
from coord.errors import Conflict, Unavailable
from tools.polling import wait_for

pytestmark = pytest.mark.slow


def run(work):
    async def bounded():
        async with asyncio.timeout(30):
            return await work

    return asyncio.run(bounded())


def run_in_thread(work):
    with ThreadPoolExecutor() as threads:
        return threads.submit(run, work).result()


@pytest.mark.parametrize("closes", [True, False])
def test_a_client_works_in_one_loop_after_another(threaded_cluster, closes):
    client = coord.Client(threaded_cluster.endpoints, token=lambda: "secret")

    async def use():
        assert await asyncio.gather(*(client.primary("payments") for _ in range(3))) == [None] * 3
        assert (await anext(client.watch("payments"))).group == "payments"
        if closes:
            await client.close()

    for _ in range(3):
        run(use())
    run(client.close())


async def test_a_client_refuses_a_second_running_loop_until_it_is_closed(threaded_cluster):
    async with coord.Client(threaded_cluster.endpoints) as client:
        await client.primary("payments")
        for work in (client.primary("payments"), anext(client.watch()), client.close()):
            with pytest.raises(Conflict, match="another event loop"):
                run_in_thread(work)
        assert await client.members("payments") == []
    assert run_in_thread(client.members("payments")) == []
    await client.close()


def test_a_watch_does_not_end_silently_in_the_next_loop(threaded_cluster):
    client = coord.Client(threaded_cluster.endpoints)
    changes = client.watch("payments")
    run(anext(changes))
    with pytest.raises(Conflict, match="watch was in use when its event loop ended"):
        run(anext(changes))
    run(changes.aclose())
    run(client.close())


@pytest.mark.parametrize("shared", [False, True])
def test_a_closed_member_starts_in_the_next_loop(threaded_cluster, shared):
    if shared:
        member = coord.SharedConnection(endpoints=threaded_cluster.endpoints).member(
            "payments", "a"
        )
    else:
        member = coord.Member("payments", "a", endpoints=threaded_cluster.endpoints)

    async def use():
        await asyncio.gather(member.start(), member.start())
        async with member:
            return (await member.until_primary()).term

    assert run(use()) < run(use())
    with pytest.raises(Unavailable, match="was closed"):
        run(member.until_primary())
    run(member.close())


def calls_of(member):
    async def work(grant):
        pytest.fail("the work ran in the wrong loop")

    yield member.start()
    yield member.until_primary()
    yield member.run_while_primary(work)
    yield member.step_down()
    yield member.close()


def test_a_member_whose_loop_has_ended_says_so():
    member = coord.testing.Member("payments", "a")
    run(member.start())
    for call in calls_of(member):
        with pytest.raises(Conflict, match="its event loop ended"):
            run(call)


async def test_a_running_member_refuses_another_loop_but_takes_its_reports(threaded_cluster):
    threaded_cluster.heartbeat_ms, threaded_cluster.lease_ms = 600_000, 3_600_000
    shared = coord.SharedConnection(endpoints=threaded_cluster.endpoints)
    async with shared.member("payments", "a") as member:
        await member.until_primary()
        for call in (*calls_of(member), shared.member("payments", "b").start()):
            with pytest.raises(Conflict, match="another event loop"):
                run_in_thread(call)
        assert member.is_primary()
        [session] = threaded_cluster.sessions.values()
        await asyncio.to_thread(member.report, "degraded")
        await asyncio.to_thread(wait_for, lambda: session.health == HEALTH["degraded"], str)
