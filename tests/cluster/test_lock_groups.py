"""What real nodes do with lock sessions, and what operators see of them."""

import asyncio
import json
import re
from contextlib import AsyncExitStack, aclosing
from itertools import cycle

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc, member_pb2, member_pb2_grpc
from coord.config.access import token_digest
from coord.core.levels import FEATURE_LEVEL
from coord.core.lock_names import group_for
from coord.daemon.local import LocalCluster
from coord.errors import LockTimeout, NotFound, PermissionDenied
from tests.support.cluster.coordctl import coordctl, invoke_coordctl
from tests.support.cluster.monitoring import firing_alerts, get, until_page_has
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = pytest.mark.slow

GROUPS = """
[[group]]
name = "reports"
lease = "60s"
[[group]]
name = "brief"
lease = "1s"
hold = "100ms"
max_failovers = 1
"""
WAIT, NO_WAIT = member_pb2.LOCK_MODE_WAIT, member_pb2.LOCK_MODE_NO_WAIT


async def open_lock(stub, group, member, mode):
    """Returns the stream, and the node's answer: Opened or OpenFailed."""
    stream = stub.Session()
    request = member_pb2.Open(group=group, member=member, request_id=member, lock=mode)
    await stream.write(member_pb2.SessionRequest(open=request))
    return stream, await stream.read()


@pytest.mark.needs("promtool")
async def test_a_free_lock_is_normal_and_a_stopped_service_is_not(tmp_path):
    async with LocalCluster(tmp_path, settings=GROUPS) as cluster, AsyncExitStack() as stack:
        channels = [grpc.aio.insecure_channel(endpoint) for endpoint in cluster.endpoints]
        for channel in channels:
            await stack.enter_async_context(channel)
        stubs = cycle([member_pb2_grpc.MemberServiceStub(channel) for channel in channels])
        for node in cluster.running:
            await until_page_has(node, "/metrics", f"coord_feature_level {FEATURE_LEVEL}")

        async def summaries():
            status = json.loads((await invoke_coordctl(cluster, "status -o json")).stdout)
            return {group["name"]: group["summary"] for group in status["groups"]}

        async def all_free():
            return await summaries() == {"reports": "free", "brief": "free"}

        # One of simultaneous callers at all nodes wins, and needs no heartbeat for that.
        calls = [open_lock(next(stubs), "reports", f"use-{n}", NO_WAIT) for n in range(12)]
        answers = await asyncio.gather(*calls)
        [(stream, won)] = [pair for pair in answers if pair[1].opened.lock]
        assert (await stream.read()).roles.owned
        refusals = [answer.open_failed for _, answer in answers if answer is not won]
        assert {(one.reason, one.metadata["holder"]) for one in refusals} == {
            ("CONFLICT", won.opened.member)
        }
        assert (await summaries())["reports"] == "held"
        close = member_pb2.Close(session_id=won.opened.session_id)
        await stream.write(member_pb2.SessionRequest(close=close))

        # Holders and waiters crash. A caller that does not wait gets the lock after the hold.
        attempts = (f"use-{n}" for n in range(10_000))

        async def acquired():
            return (await open_lock(next(stubs), "brief", next(attempts), NO_WAIT))[1].opened.lock

        for _ in range(2):
            await eventually(acquired)
            await open_lock(next(stubs), "brief", next(attempts), WAIT)
        await eventually(all_free)
        status = (await invoke_coordctl(cluster, "status")).stdout
        assert "2 locks" in status
        assert "nobody" not in status
        for node in cluster.running:
            page = (await get(node, "/metrics"))[1]
            assert not re.search(r"^coord_(vacancies|transitions)_total\S+ [1-9]", page, re.M)
        assert await firing_alerts(cluster) == set()

        async with coord.Member("reports", "web-1", endpoints=cluster.endpoints) as member:
            await member.until_primary()
        assert (await open_lock(next(stubs), "reports", "late", NO_WAIT))[1].opened.lock
        assert await firing_alerts(cluster) == {"CoordGroupWithoutPrimary"}


async def test_operators_find_a_lock_by_its_string_and_overviews_only_count_it(tmp_path):
    settings = f'[timing]\nlease_default = "60s"\n{GROUPS}'
    async with LocalCluster(tmp_path, settings=settings) as cluster:
        for node in cluster.running:
            await until_page_has(node, "/metrics", f"coord_feature_level {FEATURE_LEVEL}")
        options = {"endpoints": cluster.endpoints, "create": True, "timeout_ms": 0}

        async def output(command, code=0):
            result = await invoke_coordctl(cluster, command)
            assert result.exit_code == code, result.output
            return result.output

        async def overview():
            """What the dashboard and /metrics ask for."""
            async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
                admin = admin_pb2_grpc.AdminServiceStub(channel)
                status = await admin.GetStatus(admin_pb2.GetStatusRequest(omit_healthy_locks=True))
                listed = await admin.ListGroups(
                    admin_pb2.ListGroupsRequest(omit_healthy_locks=True)
                )
            [both] = {
                (frozenset(g.name for g in one.groups), one.unlisted_locks)
                for one in (status, listed)
            }
            return both

        await coordctl(cluster, "lock", "--create", "--min-hold", "1h", "--", "-Müller", "true")
        with pytest.raises(LockTimeout, match="minimum hold"):
            async with coord.lock("-Müller", **options):
                pass
        assert re.search(r"hold: (1 h|5\d min).* left", await output("group show -- -Müller"))
        assert "in its minimum hold" in await output("status -- -Müller")
        assert "in its minimum hold" in await output("group list --json")
        assert "1 temporary lock " in await output("group list")

        async with (
            coord.lock("orders/17", **options) as grant,
            coord.Client(endpoints=cluster.endpoints) as client,
        ):
            assert await client.check_term("orders/17", grant.term)
            async with aclosing(client.updates()) as updates:
                watched = {group.name for group in (await anext(updates)).groups}
            listed = {one["name"] for one in json.loads(await output("status --json"))["groups"]}
            assert watched == listed == {"reports", "brief", group_for("orders/17")}
            status = await output("status")
            assert "2 temporary locks" in status
            assert "orders" not in status
            assert await overview() == ({"reports", "brief"}, 2)
            for command in ("explain", "history", "member list", "role", "pause"):
                await output(f"{command} orders/17")
            assert await overview() == ({"reports", "brief", group_for("orders/17")}, 1)
        assert "paused" in await output("status")
        assert group_for("orders/17") in await output("group create orders/17", 3)
        assert "513 bytes" in await output(f"group show {'a' * 513}", 2)
        await output("resume orders/17")
        await output("group delete -- -Müller")
        assert "temporary" not in await output("status")


async def test_a_member_creates_locks_within_its_prefix_and_they_survive_the_leader(tmp_path):
    settings = (
        f'[[access]]\nname = "billing"\nrole = "member"\ngroups = ["invoice-*", "in/*"]\n'
        f'token = "sha256:{token_digest("secret")}"\n[timing]\nlease_default = "60s"\n'
    )
    async with SecureCluster(tmp_path, settings) as cluster:
        options = {
            "endpoints": cluster.endpoints,
            "tls": coord.Tls(ca=cluster.ca),
            "token": "secret",
        }

        async def use(name, timeout_ms=0, **more):
            async with coord.lock(
                name, create=True, timeout_ms=timeout_ms, **options, **more
            ) as grant:
                return grant.term

        async def only_the_hold_is_left():
            status = await cluster.status(await cluster.leader())
            return status and (len(status.groups), status.unlisted_locks) == (0, 1)

        first = await eventually(lambda: use("invoice-1"), ignoring=(NotFound,))
        assert await use("invoice-Müller") < await use("in/a.csv")
        for name in ("invoice", "my-invoice-1", "invoice/1", "/invoice-1", "in@2Fa.csv"):
            with pytest.raises(PermissionDenied):
                await use(name)
        await use("invoice-2", min_hold_ms=3_600_000)
        await use("invoice-3", min_hold_ms=500)
        await cluster.kill(await cluster.leader())
        assert await use("invoice-1", 60_000) > first
        with pytest.raises(LockTimeout, match="minimum hold"):
            await use("invoice-2")
        await eventually(only_the_hold_is_left)
