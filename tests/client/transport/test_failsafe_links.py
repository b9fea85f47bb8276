"""A member's failsafe port and incarnation, without a cluster."""

import asyncio
import os
import socket
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

import coord
from coord.api.v1 import failsafe_pb2, member_pb2
from coord.client.failsafe.addresses import AddressChoice, FailsafeAddresses
from coord.client.failsafe.incarnation import FailsafeIncarnation
from coord.client.lease.tracker import LeaseTracker
from coord.client.member.failsafe_runner import FailsafeRunner
from coord.client.member.registration import Registration
from coord.client.transport.failsafe_links import GrpcLinks
from coord.client.transport.stream import StreamFactory
from coord.errors import InvalidArgument
from coord.system import SystemClock, SystemRandomSource
from tests.support.client.failsafe import TERM, VIEW, B
from tests.support.ports import free_port
from tools.polling import eventually

NODES = ["127.0.0.1:7101"]
BAD = ["10.0.0.1:0", "10.0.0.1:65536", "host:", ":7301", "http://host", "a b", "a." * 100, 7301]
FORK = """
import os, sys
from coord.client.failsafe.incarnation import FailsafeIncarnation
from coord.system import SystemRandomSource

held = FailsafeIncarnation(sys.argv[1], "payments", "a", SystemRandomSource())
if os.fork() == 0:
    print(held.name, flush=True)
    sys.stdin.read()
"""


def new_runner(member, addresses, tracker, pool, registration=None):
    registration = registration or Registration(member_pb2.Open(), None, None, pool.cluster)
    tracker.attach(pool.clock.node_ms, awaits_start=False)
    return FailsafeRunner(
        "payments", member, addresses, tracker, registration, pool, lambda _: None
    )


@pytest.mark.parametrize("option", ["failsafe_address", "failsafe_listen"])
@pytest.mark.parametrize("value", BAD, ids=lambda value: str(value)[:16])
def test_a_bad_address_is_refused_at_once(option, value):
    with pytest.raises(InvalidArgument, match=option):
        coord.Member("payments", "a", endpoints=NODES, **{option: value})


@pytest.mark.parametrize("value", ["*", "0.0.0.0:7301", "[::]:7301"])
def test_a_wildcard_cannot_be_advertised(value):
    with pytest.raises(InvalidArgument, match="pass that as failsafe_listen"):
        coord.Member("payments", "a", endpoints=NODES, failsafe_address=value)


@pytest.mark.parametrize(
    ("advertised", "listen", "choice"),
    [
        ("", "", AddressChoice("127.0.0.1", 0, "127.0.0.1", 0)),
        ("127.0.0.2:7301", "", AddressChoice("127.0.0.2", 7301, "127.0.0.2", 7301)),
        ("", "127.0.0.2:7301", AddressChoice("127.0.0.2", 0, "127.0.0.2", 7301)),
        ("nat.test:1", "127.0.0.2:7301", AddressChoice("nat.test", 1, "127.0.0.2", 7301)),
    ],
)
async def test_each_address_defaults_to_the_other(advertised, listen, choice):
    assert await FailsafeAddresses(advertised, listen).choose(NODES) == choice


def incarnation(cluster, member="a"):
    return FailsafeIncarnation(str(cluster), "payments", member, SystemRandomSource())


def test_only_one_process_at_a_time_has_an_incarnation(tmp_path):
    first, clone = incarnation(tmp_path), incarnation(tmp_path)
    first.release()
    other, restarted = incarnation(tmp_path, "b"), incarnation(tmp_path)
    for held in (clone, other, restarted):
        held.release()
    assert restarted.name == first.name
    assert len({first.name, clone.name, other.name}) == 3


def test_only_free_names_of_the_same_place_can_be_claimed(tmp_path):
    first, second, third = (incarnation(tmp_path) for _ in range(3))
    elsewhere, names = incarnation(tmp_path / "other"), [first.name, second.name]
    first.release()
    elsewhere.release()
    assert not third.claim(names)
    assert not third.claim([elsewhere.name])
    assert second.claim(names)  # The failed claim has kept nothing.
    second.release()
    assert third.claim(names)
    assert third.name == second.name
    third.release()


def test_a_process_holds_one_to_six_names(tmp_path):
    own, *others = (incarnation(tmp_path) for _ in range(8))
    names = [one.name for one in others]
    for one in others:
        one.release()
    assert [own.claim(names[:count]) for count in (0, 7, 6)] == [False, False, True]
    own.release()
    assert (len(own.name), own.random_name) == (191, "")


def test_without_proc_a_process_has_a_random_name_and_claims_none(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.client.failsafe.incarnation.NETWORK_NAMESPACE", tmp_path / "none")
    own = incarnation(tmp_path)
    assert not own.claim([".other"])
    assert own.name == own.random_name != incarnation(tmp_path).name


@pytest.mark.slow
def test_a_forked_child_does_not_keep_the_incarnation(tmp_path):
    program = [sys.executable, "-c", FORK, tmp_path]
    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        name = parent.stdout.readline().decode().strip()
        parent.wait()
        restarted = incarnation(tmp_path)
        restarted.release()
    assert restarted.name == name


@pytest.mark.parametrize("delay_s", [0, 0.001, 0.003, 0.01])
async def test_closing_at_any_moment_frees_the_port_and_the_incarnation(delay_s):
    address = ("127.0.0.1", free_port())
    tracker, member = LeaseTracker(), f"m{os.getpid()}"
    pool = StreamFactory(NODES, tls=None, token=None, clock=SystemClock(), rng=SystemRandomSource())

    def start():
        addresses = FailsafeAddresses(f"127.0.0.1:{address[1]}")
        runner = new_runner(member, addresses, tracker, pool)
        set_view(runner, VIEW)
        return runner

    def set_view(runner, view):
        tracker.failsafe.update(b"session", view, is_owner=False)
        runner.follow_roles()

    free = incarnation(VIEW.cluster_id, member)
    free.release()
    interrupted = start()
    await asyncio.sleep(delay_s)
    await interrupted.close()
    socket.create_server(address).close()
    runner = start()
    for view in (None, VIEW) * 2:
        set_view(runner, view)
        if view:
            assert (await eventually(lambda: tracker.failsafe.listener)).incarnation == free.name
    await runner.close()
    await pool.close()


async def test_a_member_that_outlives_a_restore_has_the_incarnation_that_a_restart_would_get():
    tracker, member = LeaseTracker(), f"m{os.getpid()}"
    pool = StreamFactory(NODES, tls=None, token=None, clock=SystemClock(), rng=SystemRandomSource())
    addresses = FailsafeAddresses("127.0.0.1")
    runner = new_runner(member, addresses, tracker, pool)
    try:
        for cluster_id in ("lost", "restored"):
            free = incarnation(cluster_id, member)
            free.release()
            tracker.failsafe.update(
                b"session", replace(VIEW, cluster_id=cluster_id), is_owner=False
            )
            runner.follow_roles()
            assert (await eventually(lambda: tracker.failsafe.listener)).incarnation == free.name
    finally:
        await runner.close()
        await pool.close()


class Standby:
    """One process of a member that has a state file. Its clock moves only when the test says so."""

    def __init__(self, folder):
        self.now_ms, self.tracker = 0, LeaseTracker()
        clock = SimpleNamespace(node_ms=lambda: self.now_ms, member_ms=lambda: 0)
        self.pool = StreamFactory(
            NODES, tls=None, token=None, clock=clock, rng=SystemRandomSource()
        )
        self.registration = Registration(
            member_pb2.Open(), None, folder / "state", self.pool.cluster
        )

    async def __aenter__(self):
        await self.registration.load()
        self.registration.opened(b"token")
        self.runner = new_runner(
            f"m{os.getpid()}",
            FailsafeAddresses("127.0.0.1"),
            self.tracker,
            self.pool,
            self.registration,
        )
        self.tracker.failsafe.update(b"session", VIEW, is_owner=False)
        self.runner.follow_roles()
        await eventually(lambda: self.tracker.failsafe.listener)
        return self

    async def __aexit__(self, *_):
        await self.runner.close()
        await eventually(self.registration._saving.done)
        await self.pool.close()

    def ask(self, duration_ms):
        incarnation = self.tracker.failsafe.listener.incarnation
        request = failsafe_pb2.PromiseRequest(incarnation=incarnation, term=TERM)
        request.duration.FromMilliseconds(duration_ms)
        return self.runner._answer(B, request)


async def test_a_restarted_member_keeps_the_promise_of_its_earlier_process(tmp_path):
    async with Standby(tmp_path) as first:
        assert first.ask(50) == ""
    async with Standby(tmp_path) as second:
        second.now_ms = 49
        assert not second.tracker.failsafe.may_take_up()
        second.now_ms = 50
        assert second.tracker.failsafe.may_take_up()
        await eventually(lambda: not second.registration.promise_ms)
    async with Standby(tmp_path) as third:
        assert third.tracker.failsafe.may_take_up()


async def test_a_member_that_has_moved_to_a_restored_cluster_promises_nothing_more(tmp_path):
    async with Standby(tmp_path) as standby:
        standby.pool.cluster.restore({"id": VIEW.cluster_id})
        assert standby.ask(50) == ""
        standby.pool.cluster.restore({"id": "new", "epoch": 1, "ancestors": [VIEW.cluster_id]})
        assert standby.ask(50) == "its cluster was restored"


@pytest.mark.slow
def test_members_of_other_groups_do_not_import_what_the_mode_needs():
    program = "import sys, coord; coord.Member; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert "coord.client.aio" in modules
    assert {"coord.config", "cryptography"}.isdisjoint(modules)


async def test_a_port_is_free_after_its_close_and_can_be_inherited(tmp_path):
    opened, endpoint = [], None
    for _ in range(2):
        links = GrpcLinks("g", "a", FailsafeAddresses("127.0.0.1"), SystemRandomSource(), None)
        await links.close()  # It need not have been opened.
        listener, endpoint = await links.open(str(tmp_path), (), endpoint)
        opened.append((listener, endpoint))
        await links.close()
    assert opened[0] == opened[1]
    assert (endpoint.port, endpoint.random_incarnation) == (0, "")


@pytest.mark.parametrize(("lease_ms", "ping_ms"), [(3000, 1000), (30_000, 3000)])
async def test_the_timeouts_of_a_link_grow_with_a_long_lease(
    tmp_path, monkeypatch, lease_ms, ping_ms
):
    connect = Mock(return_value=AsyncMock(unary_unary=Mock(return_value=AsyncMock())))
    monkeypatch.setattr("coord.client.transport.failsafe_links.open_channel", connect)
    links = GrpcLinks("g", "a", FailsafeAddresses("127.0.0.1"), SystemRandomSource(), None)
    listener, _ = await links.open(str(tmp_path), (), None)
    try:
        await links.ask(replace(B, listener=listener), failsafe_pb2.PromiseRequest(), lease_ms)
    finally:
        await links.close()
    assert connect.call_args.args[2]["grpc.keepalive_time_ms"] == ping_ms
