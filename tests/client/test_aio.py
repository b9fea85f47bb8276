"""coord.client.aio: a member against the fake cluster, over real gRPC."""

import asyncio
from pathlib import Path

import pytest

import coord
from coord.errors import AlreadyExists, InvalidArgument, NotFound, Unavailable
from coord.system import SystemClock
from tests.support.client.fake_cluster import FakeCluster
from tests.support.client.sessions import session_of
from tests.support.waiting import until


class Recorder:
    """Records callbacks in order."""

    def __init__(self) -> None:
        self.events: list[tuple[str, int]] = []
        self.why = ""

    def promoted(self, grant: coord.Grant) -> None:
        self.events.append(("promoted", grant.term))

    def demoted(self, grant: coord.Grant) -> None:
        self.events.append(("demoted", grant.term))
        self.why = grant.why

    def member(self, cluster: FakeCluster, name: str = "a", **options) -> coord.Member:
        return coord.Member(
            "payments",
            name,
            endpoints=cluster.endpoints,
            on_promote=self.promoted,
            on_demote=self.demoted,
            **options,
        )


def serving_node(cluster: FakeCluster, member: str) -> str:
    """The node that got this member's newest message."""
    sessions = {one.id for one in cluster.sessions.values() if one.open_request.member == member}
    return next(
        node
        for node, kind, message in reversed(cluster.received)
        if kind == "beats" and message.beats[0].session_id in sessions
    )


# ---- joining and leaving ----


async def test_the_first_member_becomes_primary_and_confirms_it_at_once() -> None:
    recorder = Recorder()
    async with FakeCluster(heartbeat_ms=3000) as cluster, recorder.member(cluster) as member:
        grant = await member.until_primary()
        assert member.is_primary()
        assert member.term() == grant.term == 1
        assert recorder.events == [("promoted", 1)]
        (session,) = cluster.sessions.values()
        await until(lambda: session.taken == {0: 1})
        assert session.sequence == 2  # without waiting for the next heartbeat


async def test_leaving_stops_the_work_and_hands_over_before_the_lease_ends() -> None:
    recorder = Recorder()
    async with FakeCluster(lease_ms=60_000) as cluster, Recorder().member(cluster, "b") as standby:
        async with recorder.member(cluster, "a") as first:
            await standby.until_primary()
            await standby.step_down()
            await first.until_primary()
        assert recorder.events == [("promoted", 2), ("demoted", 2)]
        assert not first.is_primary()
        assert (await standby.until_primary()).term == 3


@pytest.mark.slow
async def test_joining_with_an_id_that_is_live_elsewhere_raises() -> None:
    async with FakeCluster() as cluster, Recorder().member(cluster):
        with pytest.raises(AlreadyExists, match="'a' is live elsewhere"):
            async with Recorder().member(cluster):
                pass


async def test_joining_an_unknown_group_raises() -> None:
    async with FakeCluster() as cluster:
        with pytest.raises(NotFound, match="no group 'lunch'"):
            async with coord.Member("lunch", "a", endpoints=cluster.endpoints):
                pass


@pytest.mark.slow
async def test_joining_times_out_without_a_majority() -> None:
    async with FakeCluster() as cluster:
        cluster.leaderless = True
        with pytest.raises(Unavailable, match="within 300 ms"):
            async with Recorder().member(cluster, open_timeout_ms=300):
                pass


@pytest.mark.slow
async def test_joining_skips_an_unresponsive_node() -> None:
    async with FakeCluster() as cluster:
        await cluster.nodes[0].stop()
        cluster.nodes[1].unresponsive = True
        async with Recorder().member(cluster) as member:
            await member.until_primary()
            assert serving_node(cluster, "a") == "n3"


def test_endpoints_are_required(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    with pytest.raises(InvalidArgument, match="COORD_ENDPOINTS"):
        coord.Member("payments", "a")
    with pytest.raises(InvalidArgument, match="host:port"):
        coord.Member("payments", "a", endpoints=["localhost"])


def test_a_member_is_not_primary_outside_its_block() -> None:
    member = coord.Member("payments", "a", endpoints=["127.0.0.1:1"])
    assert not member.is_primary()
    assert member.terms() == {}


# ---- surviving outages ----


class SlowCluster(FakeCluster):
    """Replies late to Open, on the stream it came from, like an overloaded node."""

    def _open(self, stream, open_request) -> None:
        asyncio.get_running_loop().call_later(
            0.4, lambda: super(SlowCluster, self)._open(stream, open_request)
        )


@pytest.mark.slow
async def test_the_open_timeout_doubles_for_slow_nodes(monkeypatch) -> None:
    monkeypatch.setattr("coord.client.member.joining.OPEN_TIMEOUT_MS", 100)
    async with SlowCluster() as cluster, Recorder().member(cluster):
        assert 2 < cluster.count("open") < 6


async def test_the_primary_survives_the_loss_of_its_node() -> None:
    recorder = Recorder()
    async with FakeCluster() as cluster, recorder.member(cluster) as member:
        await member.until_primary()
        first = serving_node(cluster, "a")
        await next(node for node in cluster.nodes if node.name == first).stop()
        await until(lambda: serving_node(cluster, "a") != first)
        assert member.is_primary()
        assert recorder.events == [("promoted", 1)]


@pytest.mark.slow
async def test_the_primary_survives_a_leaderless_period() -> None:
    recorder = Recorder()
    async with FakeCluster() as cluster, recorder.member(cluster) as member:
        await member.until_primary()
        cluster.leaderless = True
        sent = cluster.count("beats")
        await until(lambda: cluster.count("beats") > sent + 10)
        assert member.is_primary()
        cluster.leaderless = False
        sent = cluster.count("beats")
        await until(lambda: cluster.count("beats") > sent + 2)
        assert recorder.events == [("promoted", 1)]


@pytest.mark.slow
async def test_an_unresponsive_node_is_replaced_before_the_lease_is_at_risk() -> None:
    recorder, warned = Recorder(), []
    async with (
        FakeCluster() as cluster,
        recorder.member(cluster, on_at_risk=warned.append) as member,
    ):
        await member.until_primary()
        frozen = next(node for node in cluster.nodes if node.name == serving_node(cluster, "a"))
        frozen.unresponsive = True
        (session,) = cluster.sessions.values()
        before = session.sequence
        await until(lambda: session.sequence > before + 5)
        assert serving_node(cluster, "a") != frozen.name
        assert not warned
        assert recorder.events == [("promoted", 1)]


async def test_a_member_follows_a_redirect() -> None:
    async with FakeCluster() as cluster, Recorder().member(cluster) as member:
        await member.until_primary()
        leaving = next(node for node in cluster.nodes if node.name == serving_node(cluster, "a"))
        cluster.redirect(leaving)
        await until(lambda: serving_node(cluster, "a") != leaving.name)
        assert member.is_primary()


# ---- demotion ----


@pytest.mark.slow
async def test_a_partitioned_primary_steps_down_and_rejoins() -> None:
    recorder, warned = Recorder(), []
    async with (
        FakeCluster(lease_ms=1500) as cluster,
        recorder.member(cluster, on_at_risk=warned.append) as member,
    ):
        await member.until_primary()
        for node in cluster.nodes:
            node.unresponsive = True
        await until(lambda: len(recorder.events) == 2)
        assert not member.is_primary()
        assert "the lease is ending" in recorder.why
        assert warned
        await until(lambda: not cluster.sessions)  # the coordinator has noticed, too
        for node in cluster.nodes:
            node.unresponsive = False
        grant = await member.until_primary()
        assert grant.term > 1


async def test_a_slot_is_released_when_the_work_has_stopped_and_not_before() -> None:
    may_stop = asyncio.Event()
    stopping = asyncio.Event()

    async def stop_work(grant: coord.Grant) -> None:
        stopping.set()
        await may_stop.wait()

    async with (
        FakeCluster() as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, on_demote=stop_work) as member,
    ):
        await member.until_primary()
        cluster.request_release()
        await stopping.wait()
        assert not member.is_primary()
        sent = cluster.count("beats")
        await until(lambda: cluster.count("beats") > sent + 2)
        assert cluster.count("released") == 0
        may_stop.set()
        await until(lambda: cluster.count("released"))


@pytest.mark.slow
async def test_a_member_that_cannot_start_its_work_steps_down() -> None:
    async def fail(grant: coord.Grant) -> None:
        raise RuntimeError("the disk is full")

    async with (
        FakeCluster() as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, on_promote=fail),
        Recorder().member(cluster, "b") as other,
    ):
        await other.until_primary()
        released = next(message for _, kind, message in cluster.received if kind == "released")
        assert released.stepping_down


async def test_demotion_cancels_a_running_on_promote() -> None:
    events = []

    async def start(grant: coord.Grant) -> None:
        events.append("starting")
        try:
            await asyncio.Event().wait()
        finally:
            events.append("cancelled")

    async with (
        FakeCluster() as cluster,
        coord.Member(
            "payments",
            "a",
            endpoints=cluster.endpoints,
            on_promote=start,
            on_demote=lambda grant: events.append("stopped"),
        ) as member,
    ):
        await until(lambda: events)
        await member.step_down()
        assert events[:3] == ["starting", "cancelled", "stopped"]


async def test_a_failing_callback_does_not_end_the_session() -> None:
    async with (
        FakeCluster() as cluster,
        coord.Member(
            "payments", "a", endpoints=cluster.endpoints, on_demote=lambda grant: 1 / 0
        ) as member,
    ):
        first = await member.until_primary()
        await member.step_down()
        second = await member.until_primary()
        assert second.term > first.term
        assert len(cluster.opened) == 1


class JumpingClock(SystemClock):
    ahead_ms = 0

    def member_ms(self) -> int:
        return super().member_ms() + self.ahead_ms


async def test_a_pause_before_on_promote_skips_the_expired_term() -> None:
    """Two slots are granted at once; in the first one's callback the process freezes."""
    clock, promoted_terms = JumpingClock(), []

    def freeze(grant: coord.Grant) -> None:
        promoted_terms.append(grant.term)
        if len(promoted_terms) == 1:
            clock.ahead_ms = 3_600_000

    async with (
        FakeCluster(slots=2) as cluster,
        coord.Member(
            "payments", "a", endpoints=cluster.endpoints, on_promote=freeze, clock=clock
        ) as member,
    ):
        await until(lambda: len(member.terms()) == 2)
        assert sorted(promoted_terms) == [1, 3, 4]


async def test_a_session_that_was_ended_is_replaced() -> None:
    recorder = Recorder()
    async with FakeCluster() as cluster, recorder.member(cluster) as member:
        await member.until_primary()
        cluster.end(next(iter(cluster.sessions)), "expired")
        await until(lambda: len(cluster.opened) == 2)
        await member.until_primary()
        assert recorder.events == [("promoted", 1), ("demoted", 1), ("promoted", 2)]


# ---- a restarted process ----


async def crash(member: coord.Member) -> None:
    """Stops the member without closing its session."""
    assert session_of(member).runner is not None
    await session_of(member).runner.close()


@pytest.mark.slow
async def test_with_its_state_file_a_restarted_member_waits_for_its_own_lease(
    tmp_path: Path,
) -> None:
    state_file = tmp_path / "member"
    async with FakeCluster(lease_ms=1500) as cluster:
        first = await Recorder().member(cluster, state_file=state_file).__aenter__()
        await first.until_primary()
        await crash(first)
        assert state_file.stat().st_mode & 0o077 == 0
        async with Recorder().member(cluster, state_file=state_file) as again:
            assert (await again.until_primary()).term == 2
        assert not state_file.exists()


@pytest.mark.slow
async def test_a_damaged_state_file_is_ignored(tmp_path: Path) -> None:
    state_file = tmp_path / "member"
    state_file.write_text("{")
    async with (
        FakeCluster() as cluster,
        Recorder().member(cluster, state_file=state_file) as member,
    ):
        await member.until_primary()


# ---- status reports and roles ----


async def test_a_change_of_health_does_not_wait_for_the_next_heartbeat() -> None:
    async with FakeCluster(heartbeat_ms=3000) as cluster, Recorder().member(cluster) as member:
        await member.until_primary()
        member.report("failed", detail="the disk is full", progress=17)
        await until(lambda: cluster.received[-1][2].beats[0].progress == 17)
        with pytest.raises(InvalidArgument, match="healthy, degraded, failed"):
            member.report("splendid")


async def test_a_standby_knows_the_primary() -> None:
    async with (
        FakeCluster() as cluster,
        Recorder().member(cluster, "a", address="10.0.0.1:9001") as first,
        Recorder().member(cluster, "b") as standby,
    ):
        await first.until_primary()
        await until(lambda: standby.primary())
        assert standby.primary() == coord.Primary("a", "10.0.0.1:9001", 1)


async def test_stepping_down_from_one_slot_keeps_the_others() -> None:
    async with (
        FakeCluster(slots=4) as cluster,
        Recorder().member(cluster, "a") as first,
    ):
        await until(lambda: len(first.terms()) == 4)
        await first.step_down(2)
        assert first.is_primary(1)
