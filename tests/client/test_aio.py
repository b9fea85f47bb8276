"""coord.client.aio: a member among real gRPC servers, with a coordinator in memory behind them."""

import asyncio
from pathlib import Path

import pytest

import coord
from coord.errors import AlreadyExists, InvalidArgument, NotFound, Unavailable
from coord.system import SystemClock
from tests.client.cluster import Cluster


class Diary:
    """What the callbacks were told, in order."""

    def __init__(self) -> None:
        self.pages: list[tuple[str, int]] = []
        self.why = ""

    def promoted(self, tenure: coord.Grant) -> None:
        self.pages.append(("promoted", tenure.term))

    def demoted(self, tenure: coord.Grant) -> None:
        self.pages.append(("demoted", tenure.term))
        self.why = tenure.why

    def member(self, cluster: Cluster, name: str = "a", **options) -> coord.Member:
        return coord.Member(
            "payments",
            name,
            endpoints=cluster.endpoints,
            on_promote=self.promoted,
            on_demote=self.demoted,
            **options,
        )


def serving(cluster: Cluster, member: str) -> str:
    """The node that got this member's newest message."""
    sessions = {one.id for one in cluster.sessions.values() if one.wish.member == member}
    return next(
        node
        for node, kind, message in reversed(cluster.heard)
        if kind == "beats" and message.beats[0].session_id in sessions
    )


# ---- joining and leaving ----


async def test_the_first_member_becomes_primary_and_confirms_it_at_once() -> None:
    diary = Diary()
    async with Cluster(heartbeat_ms=3000) as cluster, diary.member(cluster) as member:
        tenure = await member.until_primary()
        assert member.is_primary()
        assert member.term() == tenure.term == 1
        assert diary.pages == [("promoted", 1)]
        (session,) = cluster.sessions.values()
        await cluster.until(lambda: session.taken == {0: 1})
        assert session.sequence == 2  # not with the next heartbeat's turn


async def test_leaving_stops_the_work_and_spares_the_standby_the_lease() -> None:
    diary = Diary()
    async with Cluster(lease_ms=60_000) as cluster, Diary().member(cluster, "b") as standby:
        async with diary.member(cluster, "a") as first:
            await standby.until_primary()
            await standby.step_down()
            await first.until_primary()
        assert diary.pages == [("promoted", 2), ("demoted", 2)]
        assert not first.is_primary()
        assert (await standby.until_primary()).term == 3


async def test_an_id_that_is_live_elsewhere_is_an_error_shown() -> None:
    async with Cluster() as cluster, Diary().member(cluster):
        with pytest.raises(AlreadyExists, match="'a' is live elsewhere"):
            async with Diary().member(cluster):
                pass


async def test_an_unknown_group_is_an_error_shown() -> None:
    async with Cluster() as cluster:
        with pytest.raises(NotFound, match="no group 'lunch'"):
            async with coord.Member("lunch", "a", endpoints=cluster.endpoints):
                pass


async def test_without_a_majority_joining_gives_up_after_the_time_given() -> None:
    async with Cluster() as cluster:
        cluster.leaderless = True
        with pytest.raises(Unavailable, match="within 300 ms"):
            async with Diary().member(cluster, open_timeout_ms=300):
                pass


async def test_joining_goes_past_a_node_that_does_not_answer() -> None:
    async with Cluster() as cluster:
        await cluster.nodes[0].stop()
        cluster.nodes[1].mute = True
        async with Diary().member(cluster) as member:
            await member.until_primary()
            assert serving(cluster, "a") == "n3"


def test_nodes_must_be_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("COORD_ENDPOINTS", raising=False)
    with pytest.raises(InvalidArgument, match="COORD_ENDPOINTS"):
        coord.Member("payments", "a")
    with pytest.raises(InvalidArgument, match="host:port"):
        coord.Member("payments", "a", endpoints=["localhost"])


def test_outside_its_block_a_member_is_nothing() -> None:
    member = coord.Member("payments", "a", endpoints=["127.0.0.1:1"])
    assert not member.is_primary()
    assert member.terms() == {}


# ---- riding out ----


class Slow(Cluster):
    """So many join at once that none is answered soon. The answer goes where the wish came from."""

    def _open(self, line, wish) -> None:
        asyncio.get_running_loop().call_later(0.4, lambda: super(Slow, self)._open(line, wish))


async def test_nodes_that_are_slow_to_answer_are_given_more_time_each_time(monkeypatch) -> None:
    monkeypatch.setattr("coord.client.driver.OPEN_TIMEOUT_MS", 100)
    async with Slow() as cluster, Diary().member(cluster):
        assert 2 < cluster.count("open") < 6


async def test_a_node_that_dies_costs_the_primary_nothing() -> None:
    diary = Diary()
    async with Cluster() as cluster, diary.member(cluster) as member:
        await member.until_primary()
        first = serving(cluster, "a")
        await next(node for node in cluster.nodes if node.name == first).stop()
        await cluster.until(lambda: serving(cluster, "a") != first)
        assert member.is_primary()
        assert diary.pages == [("promoted", 1)]


async def test_a_coordinator_without_leader_is_ridden_out() -> None:
    diary = Diary()
    async with Cluster() as cluster, diary.member(cluster) as member:
        await member.until_primary()
        cluster.leaderless = True
        sent = cluster.count("beats")
        await cluster.until(lambda: cluster.count("beats") > sent + 10)
        assert member.is_primary()
        cluster.leaderless = False
        sent = cluster.count("beats")
        await cluster.until(lambda: cluster.count("beats") > sent + 2)
        assert diary.pages == [("promoted", 1)]


async def test_a_node_that_answers_no_more_is_left_before_the_lease_is_at_risk() -> None:
    diary, warned = Diary(), []
    async with (
        Cluster() as cluster,
        diary.member(cluster, on_at_risk=warned.append) as member,
    ):
        await member.until_primary()
        frozen = next(node for node in cluster.nodes if node.name == serving(cluster, "a"))
        frozen.mute = True
        (session,) = cluster.sessions.values()
        before = session.sequence
        await cluster.until(lambda: session.sequence > before + 5)
        assert serving(cluster, "a") != frozen.name
        assert not warned
        assert diary.pages == [("promoted", 1)]


async def test_a_node_that_is_leaving_sends_its_members_elsewhere() -> None:
    async with Cluster() as cluster, Diary().member(cluster) as member:
        await member.until_primary()
        leaving = next(node for node in cluster.nodes if node.name == serving(cluster, "a"))
        cluster.redirect(leaving)
        await cluster.until(lambda: serving(cluster, "a") != leaving.name)
        assert member.is_primary()


# ---- losing authority ----


async def test_cut_off_for_longer_than_the_lease_it_stops_by_itself_and_comes_back() -> None:
    diary, warned = Diary(), []
    async with (
        Cluster(lease_ms=1500) as cluster,
        diary.member(cluster, on_at_risk=warned.append) as member,
    ):
        await member.until_primary()
        for node in cluster.nodes:
            node.mute = True
        await cluster.until(lambda: len(diary.pages) == 2)
        assert not member.is_primary()
        assert "lease ran out" in diary.why
        assert warned
        await cluster.until(lambda: not cluster.sessions)  # the coordinator has noticed, too
        for node in cluster.nodes:
            node.mute = False
        tenure = await member.until_primary()
        assert tenure.term > 1


async def test_a_slot_is_released_when_the_work_has_stopped_and_not_before() -> None:
    may_stop = asyncio.Event()
    stopping = asyncio.Event()

    async def stop_work(tenure: coord.Grant) -> None:
        stopping.set()
        await may_stop.wait()

    async with (
        Cluster() as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, on_demote=stop_work) as member,
    ):
        await member.until_primary()
        cluster.ask_release()
        await stopping.wait()
        assert not member.is_primary()
        sent = cluster.count("beats")
        await cluster.until(lambda: cluster.count("beats") > sent + 2)
        assert cluster.count("released") == 0
        may_stop.set()
        await cluster.until(lambda: cluster.count("released"))


async def test_a_member_that_cannot_start_its_work_steps_down() -> None:
    async def fail(tenure: coord.Grant) -> None:
        raise RuntimeError("the disk is full")

    async with (
        Cluster() as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, on_promote=fail),
        Diary().member(cluster, "b") as other,
    ):
        await other.until_primary()
        released = next(message for _, kind, message in cluster.heard if kind == "released")
        assert released.stepping_down


async def test_a_promotion_under_way_is_cut_short() -> None:
    pages = []

    async def start(tenure: coord.Grant) -> None:
        pages.append("starting")
        try:
            await asyncio.Event().wait()
        finally:
            pages.append("cut short")

    async with (
        Cluster() as cluster,
        coord.Member(
            "payments",
            "a",
            endpoints=cluster.endpoints,
            on_promote=start,
            on_demote=lambda tenure: pages.append("stopped"),
        ) as member,
    ):
        await cluster.until(lambda: pages)
        await member.step_down()
        assert pages[:3] == ["starting", "cut short", "stopped"]


async def test_a_failing_callback_does_not_end_the_session() -> None:
    async with (
        Cluster() as cluster,
        coord.Member(
            "payments", "a", endpoints=cluster.endpoints, on_demote=lambda tenure: 1 / 0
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


async def test_standing_still_between_decision_and_callback_is_noticed() -> None:
    """Two slots are granted at once; in the first one's callback the process freezes."""
    clock, told = JumpingClock(), []

    def freeze(tenure: coord.Grant) -> None:
        told.append(tenure.term)
        if len(told) == 1:
            clock.ahead_ms = 3_600_000

    async with (
        Cluster(slots=2) as cluster,
        coord.Member(
            "payments", "a", endpoints=cluster.endpoints, on_promote=freeze, clock=clock
        ) as member,
    ):
        await cluster.until(lambda: len(member.terms()) == 2)
        assert sorted(told) == [1, 3, 4]


async def test_a_session_that_was_ended_is_replaced() -> None:
    diary = Diary()
    async with Cluster() as cluster, diary.member(cluster) as member:
        await member.until_primary()
        cluster.end(next(iter(cluster.sessions)), "expired")
        await cluster.until(lambda: len(cluster.opened) == 2)
        await member.until_primary()
        assert diary.pages == [("promoted", 1), ("demoted", 1), ("promoted", 2)]


# ---- a restarted process ----


async def crash(member: coord.Member) -> None:
    """Everything stops, and nobody is told."""
    assert member._driver is not None
    await member._driver.close()


async def test_with_its_state_file_a_restarted_member_waits_for_its_own_lease(
    tmp_path: Path,
) -> None:
    state_file = tmp_path / "member"
    async with Cluster(lease_ms=1500) as cluster:
        first = await Diary().member(cluster, state_file=state_file).__aenter__()
        await first.until_primary()
        await crash(first)
        assert state_file.stat().st_mode & 0o077 == 0
        async with Diary().member(cluster, state_file=state_file) as again:
            assert (await again.until_primary()).term == 2
        assert not state_file.exists()


async def test_a_damaged_state_file_is_as_good_as_none(tmp_path: Path) -> None:
    state_file = tmp_path / "member"
    state_file.write_text("{")
    async with Cluster() as cluster, Diary().member(cluster, state_file=state_file) as member:
        await member.until_primary()


# ---- what goes with the heartbeats, and what comes ----


async def test_a_change_of_health_does_not_wait_for_the_next_heartbeat() -> None:
    async with Cluster(heartbeat_ms=3000) as cluster, Diary().member(cluster) as member:
        await member.until_primary()
        member.report("failed", detail="the disk is full", progress=17)
        await cluster.until(lambda: cluster.heard[-1][2].beats[0].progress == 17)
        with pytest.raises(InvalidArgument, match="healthy, degraded, failed"):
            member.report("splendid")


async def test_a_standby_knows_the_primary() -> None:
    async with (
        Cluster() as cluster,
        Diary().member(cluster, "a", address="10.0.0.1:9001") as first,
        Diary().member(cluster, "b") as standby,
    ):
        await first.until_primary()
        await cluster.until(lambda: standby.primary())
        assert standby.primary() == coord.Primary("a", "10.0.0.1:9001", 1)


async def test_each_slot_has_its_own_tenure() -> None:
    async with (
        Cluster(slots=4) as cluster,
        Diary().member(cluster, "a") as first,
    ):
        await cluster.until(lambda: len(first.terms()) == 4)
        await first.step_down(2)
        assert first.is_primary(1)
