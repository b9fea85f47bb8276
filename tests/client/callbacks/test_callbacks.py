"""A member goes on, or its process ends, whatever its callbacks do."""

import asyncio
from functools import partial
from itertools import pairwise

import pytest

import coord
from coord.client.callbacks import overdue
from coord.client.records import HEALTH
from coord.errors import InvalidArgument, Unavailable
from tests.support.client.fake_cluster import TIMEOUT_S, FakeCluster
from tests.support.waiting import until


class UnusualError(BaseException):
    pass


@pytest.fixture(autouse=True)
def short_backoff(monkeypatch):
    monkeypatch.setattr("coord.client.member.backoff.FIRST_MS", 50)


def member_of(cluster, name="a", **options):
    return coord.Member("payments", name, endpoints=cluster.endpoints, **options)


def raising(kind, error, calls):
    def function(*args):
        calls.append(args)
        raise error

    async def coroutine(*args):
        await asyncio.sleep(0)
        function(*args)

    return function if kind == "function" else coroutine


@pytest.mark.parametrize("kind", ["function", "coroutine"])
@pytest.mark.parametrize("error", [asyncio.CancelledError, GeneratorExit, UnusualError])
async def test_a_member_survives_any_exception_in_any_callback(kind, error, caplog):
    promotions, demotions, updates = [], [], []
    async with (
        FakeCluster(nodes=1) as cluster,
        member_of(
            cluster,
            on_promote=raising(kind, error, promotions),
            on_demote=raising(kind, error, demotions),
        ) as member,
    ):
        member.set_update_callback(raising(kind, error, updates))
        await until(lambda: min(len(promotions), len(demotions), len(updates)) >= 2)
        assert len(cluster.opened) == 1
        for name in ("on_promote", "on_demote", "the update callback"):
            await until(
                lambda name=name: any(
                    line.startswith(name) and line.endswith("failed") for line in caplog.messages
                )
            )


@pytest.mark.slow
async def test_a_failing_at_risk_callback_does_not_prevent_the_demotion():
    warnings, demotions = [], []
    on_at_risk = raising("function", UnusualError, warnings)
    async with (
        FakeCluster(nodes=1, lease_ms=900) as cluster,
        member_of(cluster, on_at_risk=on_at_risk, on_demote=demotions.append) as member,
    ):
        await member.until_primary()
        cluster.leaderless = True
        await until(lambda: demotions)
        assert warnings
        cluster.leaderless = False


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["function", "coroutine"])
@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt])
@pytest.mark.parametrize("callback", ["on_promote", "on_demote"])
def test_an_exit_request_ends_the_program_and_its_session(threaded_cluster, callback, error, kind):
    async def main():
        async with member_of(threaded_cluster, **{callback: raising(kind, error, [])}) as member:
            await member.until_primary()
            await member.step_down()
            await asyncio.sleep(TIMEOUT_S)

    with pytest.raises(error):
        asyncio.run(main())
    assert threaded_cluster.count("close") or not threaded_cluster.owners


@pytest.mark.slow
async def test_failed_promotions_back_off_and_are_reported():
    loop, times = asyncio.get_running_loop(), []

    def fail_four_times(grant):
        times.append(loop.time())
        if len(times) <= 4:
            raise ConnectionError("the database is down")

    async with (
        FakeCluster(nodes=1) as cluster,
        member_of(cluster, on_promote=fail_four_times) as member,
    ):
        await member.until_primary()
        for number, (earlier, later) in enumerate(pairwise(times)):
            assert later - earlier > 0.045 * 2**number
        beats = [message.beats[0] for _, kind, message in cluster.received if kind == "beats"]
        assert (HEALTH["failed"], "on_promote raised ConnectionError") in {
            (beat.health, beat.detail) for beat in beats
        }
        (session,) = cluster.sessions.values()
        await until(lambda: session.health == HEALTH["healthy"])


async def test_a_failing_slot_does_not_disturb_the_others():
    failures = []

    def fail_slot_1(grant):
        if grant.slot == 1:
            failures.append(grant)
            raise OSError

    async with (
        FakeCluster(nodes=1, slots=2) as cluster,
        member_of(cluster, on_promote=fail_slot_1) as member,
    ):
        first = await member.until_primary(0)
        (session,) = cluster.sessions.values()
        await until(lambda: len(failures) >= 3 and session.health == HEALTH["degraded"])
        assert member.terms() == {0: first.term}


async def test_every_kind_of_callable_is_run_and_awaited():
    ran = []

    async def record(name, grant):
        await asyncio.sleep(0)
        ran.append(name)

    class Handler:
        async def __call__(self, grant):
            await record("object", grant)

    async def forgets_to_await(grant):
        return record("nested", grant)

    callbacks = {
        "partial": partial(record, "partial"),
        "object": Handler(),
        "task": lambda grant: asyncio.create_task(record("task", grant)),
        "nested": forgets_to_await,
    }
    async with FakeCluster(nodes=1) as cluster:
        for callback in callbacks.values():
            async with member_of(cluster, on_demote=callback) as member:
                await member.until_primary()
    assert ran == list(callbacks)


def generator(grant):
    yield


async def async_generator(grant):
    yield


@pytest.mark.parametrize(
    ("callback", "problem"),
    [
        ("stop", "is not callable"),
        (lambda: None, "has the wrong parameters"),
        (generator, "contains `yield`"),
        (partial(async_generator), "contains `yield`"),
    ],
)
def test_a_callback_that_could_never_run_is_rejected(threaded_cluster, callback, problem):
    with pytest.raises(InvalidArgument, match=f"on_demote {problem}"):
        member_of(threaded_cluster, on_demote=callback)


@pytest.mark.parametrize("method", ["step_down", "close"])
@pytest.mark.parametrize("callback", ["on_promote", "on_demote"])
async def test_a_callback_may_step_down_or_close_its_own_member(callback, method):
    async def call_own_member(grant):
        await asyncio.wait_for(getattr(member, method)(), 2 * TIMEOUT_S)

    async with FakeCluster(nodes=1) as cluster:
        cluster.release_timeout_ms = 2000 * TIMEOUT_S
        member = member_of(cluster, **{callback: call_own_member})
        async with member:
            await until(lambda: cluster.terms)
            if callback == "on_demote":
                await member.until_primary()
                cluster.request_release()
            await until(
                lambda: cluster.terms > 1 if method == "step_down" else not cluster.sessions
            )
        assert not cluster.sessions


async def test_other_callbacks_that_hang_are_logged_and_do_not_accumulate(caplog, monkeypatch):
    monkeypatch.setattr("coord.client.callbacks.sequencer.SLOW_MS", 10)
    calls = []

    async def hang(*args):
        calls.append(args)
        await asyncio.Event().wait()

    async with FakeCluster(nodes=1) as cluster, member_of(cluster, on_promote=hang) as member:
        member.set_update_callback(hang)
        await until(lambda: caplog.text.count("is still running after") == 2)
        await until(lambda: cluster.count("beats") > 4)
        assert member.is_primary()
        assert len(calls) == 2


@pytest.mark.slow
async def test_without_a_margin_an_on_demote_that_hangs_after_a_lost_lease_is_cancelled():
    demotions = []

    async def hang_once(grant):
        try:
            if not demotions:
                await asyncio.Event().wait()
        finally:
            demotions.append(grant.term)

    async with FakeCluster(nodes=1, lease_ms=900) as cluster:
        cluster.release_timeout_ms = 100
        async with member_of(cluster, on_demote=hang_once, stop_margin_ms=0) as member:
            first = await member.until_primary()
            cluster.leaderless = True
            await until(lambda: demotions)
            cluster.leaderless = False
            await until(lambda: (member.term() or 0) > first.term)


# ---- start and close ----


async def test_start_and_close_may_be_repeated():
    async with FakeCluster(nodes=1) as cluster:
        member = member_of(cluster)
        await member.close()
        for sessions in (1, 2):
            await asyncio.gather(member.start(), member.start())
            await member.until_primary()
            await asyncio.gather(member.close(), member.close())
            await member.close()
            assert not member.is_primary()
            assert (len(cluster.opened), len(cluster.sessions)) == (sessions, 0)


@pytest.mark.slow
async def test_close_ends_a_pending_start():
    async with FakeCluster(nodes=1) as cluster:
        cluster.leaderless = True
        member = member_of(cluster)
        starting = asyncio.create_task(member.start())
        await until(lambda: cluster.count("open"))
        await member.close()
        with pytest.raises(Unavailable, match="was closed"):
            await starting


async def test_close_ends_a_wait_for_the_promotion():
    async with FakeCluster(nodes=1) as cluster, member_of(cluster):
        standby = member_of(cluster, "b")
        await standby.start()
        waiting = asyncio.create_task(standby.until_primary())
        await standby.close()
        with pytest.raises(Unavailable, match="was closed"):
            await waiting


async def test_a_client_can_be_started_and_closed():
    async with FakeCluster(nodes=1) as cluster:
        client = coord.Client(cluster.endpoints)
        await client.start()
        assert await client.primary("payments") is None
        await client.close()
        await client.close()


@pytest.mark.slow
async def test_demotions_that_queue_behind_each_other_do_not_end_the_process(monkeypatch):
    """As in coord.sync, the callbacks run one at a time and cannot be cancelled."""
    monkeypatch.setattr(overdue, "CANCEL_TIMEOUT_MS", 400)
    exits, stopped, turn = [], [], asyncio.Lock()
    monkeypatch.setattr(overdue, "end_process", lambda reason, _: exits.append(reason))

    async def on_demote(grant):
        async with turn:
            await asyncio.sleep(0.02)
            stopped.append(grant)

    async with FakeCluster(nodes=1, slots=40) as cluster:
        cluster.release_timeout_ms = 1
        async with member_of(cluster, on_demote=on_demote) as member:
            await member.until_primary(39)
    assert (len(stopped), exits) == (40, [])
