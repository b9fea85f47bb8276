"""Failsafe mode with real nodes, and members that talk to each other over TCP."""

import asyncio
import os
import signal
import socket
import ssl
import sys
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2, failsafe_pb2, failsafe_pb2_grpc
from coord.client.transport.failsafe_links import CHANNEL_OPTIONS
from coord.daemon.local import LOOPBACK, LocalCluster, spawn
from coord.errors import Unavailable
from tests.support.client.sessions import session_of
from tests.support.cluster.failsafe import SERVICE, admin, group, read_group, set_limit, until_ready
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = pytest.mark.slow

TIMEOUT_S = 60
A, B = f"a{os.getpid()}", f"b{os.getpid()}"
"""Local clusters share an id, so equal members of concurrent tests compete for an incarnation."""


async def test_a_primary_outlasts_an_outage_of_all_nodes_but_not_also_of_a_standby(tmp_path):
    cluster = SecureCluster(tmp_path, group(lease="5s"), require_client_cert=True)
    tls = coord.Tls(
        ca=cluster.ca, cert=cluster.certs / "member.crt", key=cluster.certs / "member.key"
    )
    shared = coord.SharedConnection(endpoints=cluster.endpoints, tls=tls)
    started, demoted = [], []

    async def work(grant):
        started.append(grant.term)
        await asyncio.Future()

    async def kill_nodes():
        await asyncio.gather(*map(cluster.kill, cluster.nodes))

    async with cluster, shared.member("payments", "a", on_demote=demoted.append) as primary:
        term = (await primary.until_primary()).term
        working = asyncio.create_task(primary.run_while_primary(work))
        async with shared.member("payments", "b") as standby:
            await until_ready(cluster, 2)
            await kill_nodes()
            await eventually(primary.in_failsafe)
            for name in cluster.nodes:
                await cluster.start(name)
            await cluster.ready()
            await eventually(lambda: not primary.in_failsafe())
            await until_ready(cluster, 2)
            assert (primary.term(), started, demoted) == (term, [term], [])

            await kill_nodes()
            standby.simulate_partition(TIMEOUT_S * 1000)
            await asyncio.sleep(primary.lease_ms / 1000)
            assert not primary.is_primary()
            await eventually(lambda: demoted)
            assert demoted[0].why.endswith("no promise came from b")
            working.cancel()


async def test_only_the_groups_successors_can_ask_or_promise(tmp_path):
    cluster = LocalCluster(tmp_path, nodes=1, settings=group(lease="2s") + group("orders", "2s"))
    async with cluster, AsyncExitStack() as stack:

        async def join(name, member):
            joining = coord.Member(name, member, endpoints=cluster.endpoints)
            return await stack.enter_async_context(joining)

        a, stranger = await join("payments", "a"), await join("orders", "b")
        await a.until_primary()
        await join("payments", "b")
        c = await join("payments", "c")
        (foreign,) = (await until_ready(cluster, 1, "orders")).successors
        b = next(one for one in (await until_ready(cluster, 3)).successors if one.member == "b")
        request = failsafe_pb2.PromiseRequest(incarnation=b.incarnation, term=2**40)

        async def connect(member):
            """A connection to b with that member's certificate, or without one."""
            own = ()
            if member is not None:
                links = session_of(member).runner._failsafe._links
                own = (links._key, ssl.DER_cert_to_PEM_cert(links._certificate).encode())
            trusted = ssl.DER_cert_to_PEM_cert(b.certificate).encode()
            credentials = grpc.ssl_channel_credentials(trusted, *own)
            channel = grpc.aio.secure_channel(b.address, credentials, [*CHANNEL_OPTIONS.items()])
            return await stack.enter_async_context(channel)

        async def ask(channel):
            call = failsafe_pb2_grpc.FailsafeServiceStub(channel).Promise(request, timeout=10)
            return (await call.code()).name

        async def answers(channel, code):
            return await ask(channel) == code

        from_c = await connect(c)
        await eventually(lambda: answers(from_c, "OK"))
        assert await ask(await connect(stranger)) == "UNAVAILABLE"
        assert await ask(await connect(None)) == "UNAVAILABLE"
        plain = await stack.enter_async_context(grpc.aio.insecure_channel(b.address))
        assert await ask(plain) == "UNAVAILABLE"

        # Another group's member that has taken over b's address.
        peer = next(
            one for one in session_of(a).runner.tracker.failsafe.view.peers if one.member == "b"
        )
        moved = replace(peer, listener=replace(peer.listener, address=foreign.address))
        with pytest.raises(Unavailable, match=r"(?i)handshake"):
            await session_of(a).runner._failsafe._links.ask(moved, request, 10_000)

        c.simulate_partition(TIMEOUT_S * 1000)  # Or it would join again.
        removal = admin_pb2.RemoveMemberRequest(group="payments", member="c")
        await admin(cluster, "RemoveMember", removal)
        await eventually(lambda: answers(from_c, "PERMISSION_DENIED"))
        assert await ask(await connect(c)) == "UNAVAILABLE"


async def test_restarted_members_need_not_wait_for_the_limit_but_new_ones_do(tmp_path):
    cluster = LocalCluster(tmp_path, nodes=1, settings=group())
    running = []

    async def start(member):
        program = (sys.executable, "-c", SERVICE, "payments", member)
        log = tmp_path / "members.log"
        running.append(await spawn(*program, log=log, pipe=True, endpoints=cluster.endpoints))
        return running[-1]

    async def kill_members():
        for process in running:
            process.kill()
        while running:
            await running.pop().wait()

    async def is_vacant():
        return not (await read_group(cluster)).slots[0].owner

    async with asyncio.timeout(2 * TIMEOUT_S), cluster, AsyncExitStack() as stack:
        stack.push_async_callback(kill_members)
        await asyncio.gather(start(A), start(B))
        await until_ready(cluster, 2)
        await kill_members()
        await eventually(is_vacant)
        assert int(await (await start(B)).stdout.readline()) > 1

        # The incarnation is lost, as after a reboot: this process has its name.
        await kill_members()
        (old,) = (s for s in (await read_group(cluster)).failsafe.successors if s.member == B)
        holder = stack.enter_context(socket.socket(socket.AF_UNIX))
        holder.bind(f"\0coord-failsafe-{old.incarnation}")
        await eventually(is_vacant)
        async with coord.Member("payments", B, endpoints=cluster.endpoints) as new:

            async def has_registered():
                return old not in (await read_group(cluster)).failsafe.successors

            await eventually(has_registered)
            request = admin_pb2.FailoverRequest(group="payments", to=B)
            with pytest.raises(grpc.aio.AioRpcError, match="may still be running"):
                await admin(cluster, "Failover", request)
            request.now = True
            await admin(cluster, "Failover", request)
            await new.until_primary()


async def test_the_mode_is_turned_on_and_off_while_a_member_waits_for_its_port(tmp_path, caplog):
    settings = '[[group]]\nname = "payments"\n'
    async with LocalCluster(tmp_path, nodes=1, settings=settings) as cluster:
        port = cluster.spare_ports[0]
        options = {"endpoints": cluster.endpoints, "failsafe_address": f"{LOOPBACK}:{port}"}
        async with coord.Member("payments", A, **options) as member:
            term = (await member.until_primary()).term
            with socket.create_server((LOOPBACK, port)):
                await set_limit(cluster, 60)
                await eventually(lambda: "Address already in use" in caplog.text)
            (first,) = (await until_ready(cluster, 1)).successors
            assert first.address == options["failsafe_address"]

            await set_limit(cluster, 0)
            await eventually(lambda: session_of(member).runner.tracker.failsafe.view is None)
            await set_limit(cluster, 60)
            (second,) = (await until_ready(cluster, 1)).successors
            assert (second.incarnation, member.term()) == (first.incarnation, term)
        socket.create_server((LOOPBACK, port)).close()


async def test_a_replacement_takes_over_once_its_hung_predecessor_is_killed(tmp_path):
    async with LocalCluster(tmp_path, nodes=1, settings=group(lease="2s")) as cluster:
        arguments = (sys.executable, "-c", SERVICE, "payments", A)
        hung = await spawn(*arguments, log=tmp_path / "hung.log", endpoints=cluster.endpoints)
        try:
            (known,) = (await until_ready(cluster, 1)).successors
            hung.send_signal(signal.SIGSTOP)

            async def is_replaced():
                (entry,) = (await read_group(cluster)).failsafe.successors
                return entry.certificate != known.certificate

            async with coord.Member("payments", A, endpoints=cluster.endpoints) as replacement:
                await eventually(is_replaced)
                assert not (await read_group(cluster)).slots[0].owner
                hung.kill()
                await eventually(replacement.is_primary)
        finally:
            with suppress(ProcessLookupError):
                hung.kill()
            await hung.wait()
