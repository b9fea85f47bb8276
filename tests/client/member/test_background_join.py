"""`join_in_background` and `Member.connection`."""

import asyncio
import logging
import threading

import pytest

import coord
import coord.sync
import coord.testing
from coord.client.member import connection, joining
from coord.client.records import HEALTH, ConnectionStatus
from coord.errors import InvalidArgument, NotFound, Unavailable
from tests.support.client.fake_cluster import TIMEOUT_S, FakeCluster
from tools.polling import eventually, wait_for


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(joining, "REOPEN_MS", 20)
    monkeypatch.setattr(joining, "REOPEN_MAX_MS", 50)
    monkeypatch.setattr(connection, "CHECK_S", 0.02)


@pytest.fixture
async def cluster():
    async with FakeCluster() as cluster:
        yield cluster


def background(cluster, kind=coord.Member, **options):
    return kind("payments", "a", endpoints=cluster.endpoints, join_in_background=True, **options)


async def stop_nodes(cluster):
    for node in cluster.nodes:
        await node.stop()


async def start_nodes(cluster):
    for node in cluster.nodes:
        await node.start()


async def until_status(member, state, cause=""):
    await eventually(lambda: (now := member.connection()).state == state and cause in now.cause)


def sdk_tasks():
    return [task for task in asyncio.all_tasks() if "/coord/client/" in repr(task)]


def logged(caplog, text):
    return [record for record in caplog.records if text in record.getMessage()]


@pytest.mark.slow
async def test_it_is_a_standby_until_the_nodes_start(cluster, caplog):
    await stop_nodes(cluster)
    grants, updates = [], []

    async def work(grant):
        grants.append(grant)

    member = background(cluster, open_timeout_ms=1)
    assert member.connection().state == "closed"
    async with member:
        running = asyncio.create_task(member.run_while_primary(work, stop_margin_ms=500))
        waiting = asyncio.create_task(member.until_primary())
        member.set_update_callback(lambda: updates.append(None))
        member.report("degraded", "its cache is cold")
        await member.step_down()
        await until_status(member, "joining", "refused")
        await eventually(lambda: logged(caplog, "payments/a is not in the group yet"))
        assert (member.is_primary(), member.primary(), grants) == (False, None, [])

        await start_nodes(cluster)
        await eventually(lambda: grants)
        assert grants == [await waiting]
        assert updates
        assert [session.health for session in cluster.sessions.values()] == [HEALTH["degraded"]]
        assert member.connection() == ConnectionStatus("connected")
    await running
    assert member.connection().state == "closed"
    assert cluster.sessions == {}


async def test_a_refusal_is_retried_and_logged_once(cluster, caplog, monkeypatch):
    def refuse(request):
        raise NotFound(f"there is no group 'payments' (request {request.request_id})")

    with monkeypatch.context() as patch:
        patch.setattr(cluster, "open", refuse)
        async with background(cluster) as member:
            await until_status(member, "joining", "there is no group")
            await eventually(lambda: cluster.count("open") > 10 and logged(caplog, "no group"))
            assert len(logged(caplog, "no group")) == 1
            patch.undo()
            await member.until_primary()


async def test_it_waits_for_a_live_process_with_its_id(cluster):
    async with (
        coord.Member("payments", "a", endpoints=cluster.endpoints) as other,
        background(cluster, open_timeout_ms=1) as member,
    ):
        await until_status(member, "joining", "live elsewhere")
        await eventually(lambda: cluster.count("open") > 5)
        await other.close()
        await member.until_primary()


async def test_it_retries_a_token_function(cluster):
    tokens = []
    async with background(cluster, token=tokens.pop) as member:
        await until_status(member, "joining", "IndexError")
        tokens.append("secret")
        await member.until_primary()


async def test_it_joins_without_its_witness(cluster, tmp_path):
    async with background(cluster, witness=str(tmp_path / "agent.sock")) as member:
        await member.until_primary()


async def test_a_later_outage_is_shown_and_logged(cluster, caplog):
    caplog.set_level(logging.INFO)
    async with background(cluster) as member:
        await member.until_primary()
        await stop_nodes(cluster)
        await until_status(member, "reconnecting", "refused")
        await eventually(lambda: logged(caplog, "payments/a is disconnected"))
        caplog.clear()
        await start_nodes(cluster)
        await until_status(member, "connected")
        await eventually(lambda: logged(caplog, "payments/a is connected"))


async def test_any_member_notices_silent_nodes():
    async with (
        FakeCluster(lease_ms=400) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as member,
    ):
        cluster.leaderless = True
        await until_status(member, "reconnecting", "more than half of the nodes")
        cluster.leaderless = False
        await until_status(member, "connected")


@pytest.mark.slow
@pytest.mark.parametrize("outage", ["stopped", "silent", "token"])
async def test_close_ends_the_attempts(cluster, outage):
    hang = threading.Event()
    cluster.leaderless = True
    if outage == "stopped":
        await stop_nodes(cluster)
    member = background(cluster, token=hang.wait if outage == "token" else None)
    await member.start()
    waiting = asyncio.create_task(member.until_primary())
    await eventually(lambda: outage != "silent" or cluster.count("open"))
    await asyncio.sleep(0)
    async with asyncio.timeout(TIMEOUT_S):
        await member.close()
    hang.set()
    with pytest.raises(Unavailable, match="was closed"):
        await waiting
    await eventually(lambda: not sdk_tasks())


@pytest.mark.parametrize(
    "mistake", [{"member": "a b"}, {"group": ""}, {"weight": 10**6}, {"labels": {"a b": "c"}}]
)
def test_a_bad_argument_raises_at_once(mistake):
    arguments = {"group": "payments", "member": "a", "endpoints": "127.0.0.1:1"} | mistake
    with pytest.raises(InvalidArgument):
        coord.sync.Member(**arguments, join_in_background=True)


async def test_a_missing_certificate_raises_at_once(cluster, tmp_path):
    member = background(cluster, tls=coord.Tls(ca=tmp_path / "ca.pem"))
    with pytest.raises(FileNotFoundError):
        await member.start()
    assert member.connection().state == "closed"


async def test_a_margin_that_the_lease_does_not_allow_is_reduced(cluster, caplog):
    worked = asyncio.Event()

    async def work(grant):
        worked.set()

    async with background(cluster) as member:
        with pytest.raises(InvalidArgument):
            await member.run_while_primary(work, stop_margin_ms=-1)
        running = asyncio.create_task(member.run_while_primary(work, stop_margin_ms=10**6))
        await eventually(worked.is_set)
        await eventually(lambda: logged(caplog, "Half of the lease is used"))
    await running


@pytest.mark.slow
async def test_members_of_a_shared_connection(cluster):
    await stop_nodes(cluster)
    shared = coord.SharedConnection(endpoints=cluster.endpoints)
    async with (
        shared.member("missing", "a", join_in_background=True) as refused,
        shared.member("payments", "a", join_in_background=True) as member,
    ):
        await until_status(member, "joining", "refused")
        await start_nodes(cluster)
        await member.until_primary()
        await until_status(refused, "joining", "there is no group")


@pytest.mark.slow
def test_a_blocking_member(threaded_cluster):
    threaded_cluster.leaderless = True
    worked = threading.Event()
    with background(threaded_cluster, coord.sync.Member) as member:
        thread = threading.Thread(target=member.run_while_primary, args=[lambda *_: worked.set()])
        thread.start()
        member.report("healthy")
        member.step_down()
        with pytest.raises(TimeoutError):
            member.until_primary(timeout_ms=10)
        assert member.connection().state == "joining"
        threaded_cluster.leaderless = False
        wait_for(worked.is_set)
    thread.join()


def test_a_test_double_takes_the_option():
    with coord.testing.SyncMember("payments", "a", join_in_background=True) as member:
        assert member.promote().term == member.term()
        assert member.connection().state == "connected"
