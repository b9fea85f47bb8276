"""Which zone or region a drain means."""

from dataclasses import replace

import pytest

from coord.api.v1.admin_pb2 import DrainRequest, UndrainRequest
from coord.core.commands import SetDrain
from tests.support.server.members import join, stop_members


@pytest.mark.parametrize("kind", ["zone", "region"])
@pytest.mark.parametrize("stored", ["Data Center 1", "Data Center 1 "])
async def test_a_drain_finds_a_place_whatever_its_outer_spaces(serving, kind, stored):
    async with serving() as env:
        env.node.create("payments")
        members = await join(env, "payments", "a", **{kind: " Data Center 1"})
        members += await join(env, "payments", "b", **{kind: "north"})
        session = env.node.state.session_of("payments", "a")
        assert getattr(session, kind) == "Data Center 1"
        env.node.state.sessions[session.handle] = replace(session, **{kind: stored})
        request = DrainRequest(**{kind: "Data Center 1  "}, request_id="1")
        response = await env.admin.Drain(request)
        assert list(response.moving) == ["payments: a -> b"]
        assert f"{kind}:Data Center 1" not in response.successor_warnings
        assert set(env.node.state.drained_places) == {f"{kind}:Data Center 1", f"{kind}:{stored}"}
        await env.admin.Undrain(UndrainRequest(**{kind: "Data Center 1"}, request_id="1"))
        assert not env.node.state.drained_places
        stop_members(members)


async def test_a_place_without_members_is_drained_with_a_warning(serving):
    async with serving() as env:
        env.node.create("payments")
        members = await join(env, "payments", "a", zone="west")
        (warning,) = (await env.admin.Drain(DrainRequest(zone="wset"))).successor_warnings.values()
        assert "'wset' has no members" in warning
        assert "known zones: west" in warning
        assert list(env.node.state.drained_places) == ["zone:wset"]
        stop_members(members)


@pytest.mark.parametrize("dry_run", [False, True])
async def test_no_primary_moves_to_another_spelling_of_the_place(serving, monkeypatch, dry_run):
    async with serving() as env:
        node = env.node
        node.create("payments")
        members = await join(env, "payments", "a", zone="west")
        members += await join(env, "payments", "b", zone="west")
        session = node.state.session_of("payments", "b")
        node.state.sessions[session.handle] = replace(session, zone="west ")
        submit, drained_before = node.submit, []

        async def record(command, **options):
            if isinstance(command, SetDrain):
                drained_before.extend(node.state.drained_places)
            return await submit(command, **options)

        monkeypatch.setattr(node, "submit", record)
        response = await env.admin.Drain(DrainRequest(zone="west", dry_run=dry_run))
        assert [(one.member, one.to) for one in response.leaving] == [("a", "")]
        assert "a: zone west is drained" in (warning := response.successor_warnings["payments"])
        assert "b: zone west  is drained" in warning
        assert not drained_before, "the planner has acted on one spelling alone"
        assert len(node.state.drained_places) == (0 if dry_run else 2)
        stop_members(members)
