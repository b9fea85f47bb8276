"""The in-memory members of coord.testing."""

import asyncio
import inspect
import queue
import threading

import grpc.aio
import pytest

import coord
import coord.testing
from coord.errors import InvalidArgument, Unavailable
from coord.testing import controls

CONTROLS = {"promote", "demote", "expire_lease", "warn_at_risk"}
TIMEOUT_S = 30


def public_names(value):
    return {name for name in dir(value) if not name.startswith("_")}


def recorder(events):
    return {
        f"on_{kind}": lambda grant, kind=kind: events.append((kind, grant.slot, grant.term))
        for kind in ("promote", "demote", "at_risk")
    }


@pytest.mark.parametrize(
    ("fake", "real"),
    [(coord.testing.Member, coord.Member), (coord.testing.SyncMember, coord.sync.Member)],
)
def test_the_interface_is_the_real_one_plus_the_controls(fake, real):
    genuine = real("jobs", "a", endpoints=["127.0.0.1:1"])
    assert public_names(fake("jobs", "a")) == public_names(genuine) | CONTROLS
    assert not CONTROLS & public_names(genuine)
    for name in public_names(real):
        assert inspect.getattr_static(fake, name) is inspect.getattr_static(real, name)
    keywords = inspect.signature(coord.Member).parameters.values()
    fake("jobs", "a", **{one.name: one.default for one in keywords if one.kind is one.KEYWORD_ONLY})
    with pytest.raises(TypeError, match="on_promot"):
        fake("jobs", "a", on_promot=print)


def test_both_members_have_the_same_controls():
    for name in CONTROLS:
        assert inspect.signature(getattr(coord.testing.Member, name)) == inspect.signature(
            getattr(coord.testing.SyncMember, name)
        )


async def test_the_test_decides_the_role():
    events = []
    async with coord.testing.Member("jobs", "a", address="a:1", **recorder(events)) as member:
        await member.demote()
        assert not member.is_primary()
        assert await member.promote() == await member.promote() == coord.Grant("jobs", 0, 1)
        assert member.primary() == coord.Primary("a", "a:1", 1)
        await member.warn_at_risk()
        await member.demote()
        assert (member.term(), member.primary()) == (None, None)
        await member.promote(3, term=2**60)
        await member.expire_lease()
        assert (member.terms(), member.primary(3)) == ({}, None)
        await member.promote()
        await member.step_down()
        await member.promote()
    assert events == [
        *[("promote", 0, 1), ("at_risk", 0, 1), ("demote", 0, 1)],
        *[("promote", 3, 2**60), ("demote", 3, 2**60)],
        *[("promote", 0, 2), ("demote", 0, 2), ("promote", 0, 3), ("demote", 0, 3)],
    ]


def test_the_test_decides_the_role_of_a_sync_member():
    events = []
    with coord.testing.SyncMember("jobs", "a", **recorder(events)) as member:
        assert member.promote() == member.until_primary()
        member.warn_at_risk()
        assert events == [("promote", 0, 1), ("at_risk", 0, 1)]
        member.demote()
        assert events[2:] == [("demote", 0, 1)]
        member.promote()
        member.expire_lease()
        assert events[3:] == [("promote", 0, 2), ("demote", 0, 2)]


async def test_work_runs_while_the_member_is_primary():
    running = []

    async def work(grant):
        running.append(grant.term)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.01)
            running.clear()

    async with coord.testing.Member("jobs", "a") as member:
        runner = asyncio.create_task(member.run_while_primary(work))
        for term, end in enumerate((member.demote, member.expire_lease, member.close), 1):
            await member.promote()
            assert running == [term]
            await end()
            assert running == []
        await runner


def test_sync_work_runs_while_the_member_is_primary():
    events = queue.Queue()

    def work(grant, stop):
        events.put(grant.term)
        events.put(stop.wait(TIMEOUT_S))

    with coord.testing.SyncMember("jobs", "a") as member:
        runner = threading.Thread(target=member.run_while_primary, args=(work,), daemon=True)
        runner.start()
        for term in (1, 2):
            member.promote()
            assert events.get(timeout=TIMEOUT_S) == term
            member.demote()
            assert events.get_nowait() is True
    runner.join(TIMEOUT_S)
    assert not runner.is_alive()


@pytest.mark.slow
async def test_a_failed_promotion_steps_down():
    async with coord.testing.Member(
        "jobs", "a", on_promote=lambda grant: 1 / (grant.term - 1)
    ) as member:
        await member.promote()
        assert not member.is_primary()
        await member.promote()
        assert member.term() == 2


async def test_a_demotion_cancels_on_promote(monkeypatch):
    events = []

    async def serve(grant):
        try:
            await asyncio.Event().wait()
        finally:
            events.append("cancelled")

    async with coord.testing.Member(
        "jobs", "a", on_promote=serve, on_demote=lambda grant: events.append(grant.why)
    ) as member:
        await member.promote(wait=False)
        with monkeypatch.context() as patch:
            patch.setattr(controls, "TIMEOUT_S", 0.05)
            with pytest.raises(TimeoutError, match="wait=False"):
                await member.promote()
        await member.demote(why="maintenance")
        assert events == ["cancelled", "maintenance"]


async def test_production_settings_touch_no_network_or_file(monkeypatch, tmp_path):
    monkeypatch.setenv("COORD_WITNESS", str(tmp_path / "witness"))
    monkeypatch.delattr(grpc.aio, "insecure_channel")
    options = {"token": tmp_path / "token", "state_file": tmp_path / "state"}
    async with coord.testing.Member("jobs", "a", endpoints=[], **options) as member:
        await member.promote()
        await member.register_child(1)
        assert member.is_primary()
        assert list(tmp_path.iterdir()) == []


async def test_misuse_is_explained():
    member = coord.testing.Member("jobs", "a")
    with pytest.raises(Unavailable, match="not joined"):
        await member.promote()
    async with member:
        await member.promote(term=7)
        with pytest.raises(InvalidArgument, match="only increase"):
            await member.promote(term=6)
    with pytest.raises(Unavailable, match="closed"):
        await member.promote()
    async with member:
        assert (await member.promote()).term == 8
