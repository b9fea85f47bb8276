"""The gRPC port of a real node: file descriptors, and certificates that change."""

import asyncio
import os
import shutil
import signal
import socket
from contextlib import ExitStack

import grpc
import pytest

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.client.transport import channel
from coord.config.certs import create_authority, issue
from coord.daemon.local import LOOPBACK, LocalCluster, Place
from coord.limits.descriptors import RESERVED

pytestmark = pytest.mark.slow

DESCRIPTORS = 512
SECURITY = """ca = "certs/ca.crt"
cert = "certs/n1.crt"
key = "certs/n1.key"
[[access]]
name = "admin"
role = "admin"
"""


def open_descriptors(node):
    return len(os.listdir(f"/proc/{node.process.pid}/fd"))


async def test_idle_connections_leave_descriptors_for_the_journal(tmp_path):
    if (prlimit := shutil.which("prlimit")) is None:
        pytest.skip("needs prlimit")
    limited = Place(enter=(prlimit, f"--nofile={DESCRIPTORS}"))
    async with LocalCluster(tmp_path, nodes=1, places=[limited]) as cluster:
        node = cluster.nodes["n1"]
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as member:
            await member.until_primary()
            with ExitStack() as idle:
                for _ in range(DESCRIPTORS + 50):
                    last = idle.enter_context(socket.socket())
                    await asyncio.to_thread(last.connect, (LOOPBACK, int(node.api.split(":")[1])))
                last.settimeout(20)
                assert await asyncio.to_thread(last.recv, 1) == b"", "it was not closed"
                assert open_descriptors(node) < DESCRIPTORS - RESERVED // 2
                assert member.is_primary()


async def test_many_channels_of_one_process_use_several_connections(tmp_path, monkeypatch):
    monkeypatch.setattr(channel, "CHANNELS_PER_CONNECTION", 2)
    async with LocalCluster(tmp_path, nodes=1) as cluster:
        node = cluster.nodes["n1"]
        before = open_descriptors(node)
        channels = [channel.open_channel(node.api, None, channel.OPTIONS) for _ in range(20)]
        for one in channels:
            await admin_pb2_grpc.AdminServiceStub(one).GetStatus(admin_pb2.GetStatusRequest())
        assert 8 <= open_descriptors(node) - before <= 12
        for one in channels:
            await one.close()


def create_certificates(folder):
    ca = create_authority(folder)
    issue(folder, "n1", hosts=[LOOPBACK])
    cert, key = issue(folder, "admin", kind="client")
    return coord.Tls(ca=ca, cert=cert, key=key).credentials()


async def test_a_new_certificate_and_ca_apply_to_new_connections_without_a_restart(tmp_path):
    old, new = create_certificates(tmp_path / "certs"), create_certificates(tmp_path / "new")

    def connect(credentials):
        options = [("grpc.use_local_subchannel_pool", 1)]
        return grpc.aio.secure_channel(cluster.endpoints[0], credentials, options)

    async def works(connection):
        stub = admin_pb2_grpc.AdminServiceStub(connection)
        return await stub.GetStatus(admin_pb2.GetStatusRequest()).code() is grpc.StatusCode.OK

    async def connects(credentials):
        async with connect(credentials) as connection:
            return await works(connection)

    cluster = LocalCluster(tmp_path, nodes=1, security=SECURITY, credentials=old)
    async with cluster, connect(old) as established:
        assert await works(established)
        assert not await connects(new)
        shutil.copytree(tmp_path / "new", tmp_path / "certs", dirs_exist_ok=True)
        cluster.nodes["n1"].process.send_signal(signal.SIGHUP)
        async with asyncio.timeout(20):
            while not await connects(new):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        assert not await connects(old)
        assert not await works(established)  # Its certificate depends on the removed CA.
