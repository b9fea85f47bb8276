"""A change that leaves a group without a possible successor says so, and no other does."""

import asyncio

import pytest

from coord.api.v1 import admin_pb2 as pb
from coord.core.commands import ReportFailsafe
from coord.core.levels import FEATURE_LEVEL
from coord.server.admin import successors
from coord.server.rpc.dispatch import AdminCall
from tests.support.server.one_node import MemberReport, OneNode, join
from tools.polling import eventually

FAILSAFE = {"failsafe": {"seconds": 300}}
SDK = "host pid 7"


def populate(node, names, **fields):
    node.state.feature_level = FEATURE_LEVEL
    node.create("g")
    for name in names:
        join(node, name, zone=f"zone-{name}", **fields)


def report(node, name, **fields):
    node.member_reports[node.state.session_of("g", name).handle] = MemberReport(**fields)


async def update(env, dry_run=False, **spec):
    generation = env.node.state.groups["g"].generation
    request = pb.UpdateGroupRequest(name="g", spec=spec, generation=generation, dry_run=dry_run)
    return (await env.admin.UpdateGroup(request)).successor_warnings


@pytest.mark.parametrize("names", ["a", "ab"])
async def test_failsafe_mode_with_clients_that_lack_it(serving, monkeypatch, names):
    monkeypatch.setattr(successors, "OTHER_WAIT_MS", 1)
    async with serving() as env:
        populate(env.node, names)
        for dry_run in (True, False):
            assert "--failsafe off" in (await update(env, dry_run, **FAILSAFE))["g"]
        assert not await update(env)


async def test_failsafe_mode_waits_for_members_that_register(serving, monkeypatch):
    monkeypatch.setattr(successors, "SDK_WAIT_MS", 60_000)
    async with serving() as env:
        populate(env.node, "ab", incarnation=SDK)
        assert not await update(env, dry_run=True, **FAILSAFE)
        call = asyncio.create_task(update(env, **FAILSAFE))
        await eventually(lambda: env.node.state.groups["g"].failsafe)
        for name in "ab":
            handle = env.node.state.session_of("g", name).handle
            env.node.apply(
                ReportFailsafe(request_id="", handle=handle, incarnation=name, address=f"{name}:7")
            )
        assert not await call

        join(env.node, "simple")
        response = await env.admin.Drain(pb.DrainRequest(group="g", member="b"))
        assert "simple: it has not registered" in response.successor_warnings["g"]


async def test_a_configuration_is_checked_like_a_setting(serving):
    async with serving() as env:
        populate(env.node, "ab")
        now = await env.admin.GetConfig(pb.GetConfigRequest())
        request = pb.ApplyConfigRequest(
            settings=now.settings, previous=now.settings, groups=now.groups, dry_run=True
        )
        assert not (await env.admin.ApplyConfig(request)).successor_warnings
        request.groups[0].spec.failsafe.seconds = 300
        assert "failsafe" in (await env.admin.ApplyConfig(request)).successor_warnings["g"]


async def test_a_lag_limit_is_checked_with_the_reports_of_the_leader(serving):
    async with serving() as env:
        populate(env.node, "ab")
        assert not await update(env, max_lag=10)
        report(env.node, "a", progress=5)
        assert "b: it reports no progress" in (await update(env, max_lag=10))["g"]

        follower = OneNode()
        follower.state, follower.leading, follower.leader = env.node.state, False, env.node
        check = successors.SuccessorCheck(follower, AdminCall())
        assert "no progress" in (await check.after_change(follower.state, ["g"]))["g"]


@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.parametrize(
    ("method", "fields"),
    [
        ("Drain", {"group": "g", "member": "a"}),
        ("Drain", {"zone": "zone-b"}),
        ("RemoveMember", {"group": "g", "member": "a"}),
        ("RemoveMember", {"group": "g", "member": "b"}),
    ],
)
async def test_taking_away_one_of_the_last_two_members(serving, names, method, fields):
    async with serving() as env:
        populate(env.node, names)
        for dry_run in (True, False):
            request = getattr(pb, f"{method}Request")(**fields, dry_run=dry_run)
            response = await getattr(env.admin, method)(request)
            assert list(response.successor_warnings) == (["g"] if names == "ab" else [])


@pytest.mark.parametrize("method", ["Switchover", "Failover"])
async def test_a_move_away_from_a_member_that_cannot_return(serving, monkeypatch, method):
    monkeypatch.setattr(successors, "OTHER_WAIT_MS", 1)
    async with serving() as env:
        populate(env.node, "ab")
        move = getattr(env.admin, method)
        request = getattr(pb, f"{method}Request")(group="g", to="b", dry_run=True)
        assert not (await move(request)).successor_warnings
        await update(env, **FAILSAFE)
        handle = env.node.state.session_of("g", "b").handle
        env.node.apply(ReportFailsafe(request_id="", handle=handle, incarnation="b", address="b:7"))
        assert not await update(env, **FAILSAFE)
        assert "a: it has not registered" in (await move(request)).successor_warnings["g"]
