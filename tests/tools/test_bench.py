"""scripts/bench detects the failures that it counts against a system."""

import asyncio
import signal
from contextlib import AsyncExitStack
from functools import partial

import pytest

from coord.api.v1 import admin_pb2
from coord.api.v1.admin_pb2_grpc import AdminServiceStub
from coord.client.transport.channel import Tls, metadata_for
from coord.daemon.local import LocalCluster
from coord.errors import Unavailable
from tools.bench import cpu_quota, node_faults
from tools.bench.cases import overload, recovery, starved
from tools.bench.cases.members import Plan, combine_rounds, start_generators
from tools.bench.cluster import start_cluster
from tools.bench.generators.grpc_client import open_channel
from tools.bench.kills import find_failure, find_smallest_stable
from tools.bench.report import Samples, format_scale_table
from tools.bench.systems.registry import System, configure_coord, configure_defaults
from tools.bench.timing import CANDIDATES, FAILOVER_TIMING
from tools.polling import eventually


async def test_the_smallest_setting_is_the_first_stable_one() -> None:
    async def check(system: System) -> str:
        return "role lost" if system.lease_ms < 300 else ""

    candidates = [configure_coord(CANDIDATES[0]._replace(lease=ms)) for ms in (220, 250, 300, 350)]
    found, failed = await find_smallest_stable(candidates, check)
    assert (found.lease_ms, failed) == (300, ["220 ms: role lost", "250 ms: role lost"])
    with pytest.raises(Unavailable, match="no setting is stable"):
        await find_smallest_stable(candidates[:2], check)


@pytest.mark.slow
async def test_a_role_lost_with_the_leader_is_detected() -> None:
    single_node = configure_coord(FAILOVER_TIMING)._replace(
        make=partial(LocalCluster, nodes=1, settings=FAILOVER_TIMING.settings)
    )
    assert await find_failure(single_node, kills=2) == "role lost at kill 1"


@pytest.mark.slow
async def test_members_resume_on_another_node_and_count_as_lost_when_none_answers() -> None:
    plan = Plan(members=6, streams=3, seconds=0, lease_ms=6000)
    settings = '[[group]]\nname = "group-0"\nlease = "6s"\n'
    async with start_cluster(settings=settings) as cluster, AsyncExitStack() as stack:
        reports = await start_generators(cluster, plan, "coord", stack)
        async with asyncio.timeout(40):
            while reports.held.total() < 6:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            await cluster.kill(await cluster.leader())
            acks = reports.acks.total()
            while reports.acks.total() < acks + 12 and not reports.lost:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        assert (reports.held.total(), reports.lost) == (6, {})
        assert reports.reconnects.total() > 0

        for node in cluster.running:
            node.process.send_signal(signal.SIGSTOP)
        await eventually(lambda: (reports.held.total(), reports.lost.total()) == (0, 6))


@pytest.mark.slow
async def test_overload_reconnects_every_member_during_reads() -> None:
    figures = await overload.measure(quick=True, members=8, seconds=4, lease_ms=6000, streams=8)
    assert (figures["roles_lost"], figures["primaries"], figures["reconnected"]) == (0, 2, 8)
    assert figures["connections"] >= 16
    assert 0 < figures["reads_answered_per_s"] <= figures["reads_offered_per_s"] <= 2000
    assert figures["reads_answered"]["GetStatus"] > 0
    assert 0 <= figures["rss_growth_mb"] <= figures["rss_growth_from_idle_mb"]


@pytest.mark.slow
async def test_overload_counts_closed_sessions_and_expired_leases() -> None:
    async with overload.start_nodes(members=8, lease_ms=3000) as run:

        async def until_lost(count: int) -> dict[str, int]:
            async with asyncio.timeout(30):
                while sum(run.counts["lost_by"].values()) < count:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            return run.counts["lost_by"]

        await run.join()
        cluster = run.cluster
        tls, token = Tls(ca=cluster.ca), cluster.tokens["admin"]
        async with open_channel(cluster.endpoints[0], tls.credentials()) as channel:
            request = admin_pb2.RemoveMemberRequest(group="group-0", member="member-3")
            await AdminServiceStub(channel).RemoveMember(request, metadata=metadata_for(token))
        assert await until_lost(1) == {"session closed": 1}
        for node in cluster.running:
            node.process.send_signal(signal.SIGSTOP)
        assert await until_lost(8) == {"session closed": 1, "no ack within the lease": 7}
        figures = overload.summarize_members(run.counts)
        assert (figures["roles_lost"], figures["primaries_lost"]) == (8, 2)


@pytest.mark.needs("cc")
async def test_recovery_delays_syncs_and_counts_the_roles_that_frozen_nodes_cost(
    monkeypatch,
) -> None:
    monkeypatch.setattr(node_faults, "SLOW_SYNC_MS", 4000)
    system = configure_defaults(3000, groups=(), tls=True)
    async with recovery.start_nodes(system) as (cluster, stack):
        members = recovery.SdkMembers(cluster, 3000, stack, processes=1)
        await members.start(4)
        assert node_faults.count_connections(cluster).total() >= 4
        promoted_s = members.promoted_s
        assert members.kept_since(promoted_s) == 4
        async with node_faults.slow_syncs(cluster, list(cluster.nodes)):
            logs = list(cluster.folder.glob("*.log"))
            await eventually(lambda: any("for a sync" in log.read_text() for log in logs))
        async with node_faults.frozen(cluster, list(cluster.nodes)):
            await eventually(lambda: members.primaries == 0)
        assert members.lost >= 4
        await members.settle()
        assert members.promoted_s > promoted_s
        assert members.kept_since(promoted_s) == 0


@pytest.mark.needs("cc")
async def test_a_process_with_many_members_recovers_from_a_stall_without_the_old_leader() -> None:
    system = configure_defaults(3000, groups=(), tls=True)
    async with recovery.start_nodes(system) as (cluster, stack):
        members = recovery.SdkMembers(cluster, 3000, stack, processes=1)
        await members.start(40)
        leader = await cluster.leader()
        async with node_faults.frozen(cluster, [leader]):
            async with node_faults.frozen(cluster, cluster.nodes.keys() - {leader}):
                await eventually(lambda: members.primaries == 0)
            await members.settle()
            assert members.lost >= members.primaries == 40


async def test_a_cpu_quota_costs_independent_groups_their_primaries_until_it_ends() -> None:
    system = configure_defaults(3000, groups=(), tls=True)
    async with system.start_nodes() as cluster, AsyncExitStack() as stack:
        members = starved.SdkMembers(cluster, 3000, stack, 1, group_size=3, independent=True)
        await members.start(6)
        promoted_s = members.promoted_s
        assert members.kept_since(promoted_s) == 2
        with cpu_quota.limited(starved.node_pids(cluster), 0.0001):
            await eventually(lambda: members.primaries == 0)
        await members.settle()
        assert members.kept_since(promoted_s) == 0
        assert (await starved.ask_status(cluster)).answered


def test_rounds_add_up_losses_and_take_the_median_of_costs() -> None:
    rounds = [
        {"lost": lost, "lost_by": {"expired": lost}, "reconnects": 1, "cpu_ms_per_heartbeat": ms}
        for lost, ms in ((0, 0.9), (7, 0.4), (0, 0.5))
    ]
    found = combine_rounds("coord", rounds)
    assert (found["lost"], found["lost_by"], found["reconnects"]) == (7, {"expired": 7}, 3)
    assert (found["cpu_ms_per_heartbeat"], found["cpu_ms_per_heartbeat_n"]) == (0.5, 3)


def test_the_best_value_is_bold_even_if_it_is_not_coords() -> None:
    samples = Samples("coord")
    for took_ms in (40, 90, 50):
        samples.add({"ack_p50_ms": took_ms})
    table = format_scale_table({"many": {"coord": samples.summarize(), "etcd": {"ack_p50_ms": 2}}})
    *_, own, other = table.splitlines()
    assert "| 50 ms (40-90) |" in own
    assert "| **2 ms** |" in other
