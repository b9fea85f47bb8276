"""What a node reports about the peers that it refuses, and those that refuse it."""

import asyncio

import pytest

from coord.config.certs import create_authority
from coord.engine.transport import peers
from coord.store.v1.peer_pb2 import Envelope, Hello, NodeReport
from tests.support.engine.linked_nodes import (
    N1,
    N2,
    Node,
    address_table,
    connect_raw,
    contexts,
    framed,
    read_until_closed,
    running,
)
from tests.support.waiting import until

pytestmark = pytest.mark.slow


def report_of(node):
    node.links.add_to_report(report := NodeReport())
    return report


@pytest.mark.parametrize("ending", ["accepted", "stopped"])
async def test_both_sides_report_a_refusal_for_as_long_as_it_is_repeated(ending, monkeypatch):
    table, reasons = address_table(N1, N2), {N2: "upgrade it"}
    one, two = Node(N1, table, on_hello=lambda peer, _: reasons.get(peer)), Node(N2, table)
    async with running(one, two):
        await until(lambda: report_of(one) == NodeReport(refused=reasons))
        await until(lambda: report_of(two) == NodeReport(refused_by={N1: "upgrade it"}))
        if ending == "accepted":
            monkeypatch.setattr(peers, "REFUSAL_KEPT_S", 3600)
            reasons.clear()
        else:
            monkeypatch.setattr(peers, "REFUSAL_KEPT_S", 0.1)
            await two.links.close()
        await until(lambda: report_of(one) == NodeReport())


async def test_another_cluster_counts_only_at_the_peers_address():
    one, two = (Node(name, address_table(N1, N2)) for name in (N1, N2))
    two.links._hello.cluster_id = "c2"
    async with running(one, two):
        reader, writer = await connect_raw(one)
        writer.write(framed(Envelope(hello=Hello(cluster_id="c2", node=N2, to=N1))))
        assert await read_until_closed(reader)
        writer.close()
        assert report_of(one) == NodeReport()
        one.addresses[N2] = two.links.address
        await until(lambda: "n2 belongs to another cluster" in report_of(one).refused_by[N2])


async def test_both_sides_report_a_certificate_of_an_unknown_ca(tmp_path):
    table, tls = address_table(N1, N2), {}
    for name in table:
        (tmp_path / name).mkdir()
        create_authority(tmp_path / name)
        tls[name] = contexts(tmp_path / name, name)
    for context in tls[N2]:
        context.load_verify_locations(tmp_path / N1 / "ca.crt")
    one, two = (Node(name, table, tls=tls[name]) for name in table)
    async with running(one, two):
        await until(lambda: "the CA file of n1" in report_of(one).refused[N2])
        await until(lambda: "that n1 has its CA" in report_of(two).refused_by[N1])


@pytest.mark.parametrize("failure", [None, "the disk is full"])
async def test_a_handshake_waits_for_a_later_verdict(failure):
    table, verdict, asked = address_table(N1, N2), asyncio.Future(), []

    def check(peer, _):
        asked.append(peer)
        return verdict if failure or not verdict.done() else None

    one, two = Node(N1, table, on_hello=check), Node(N2, table)
    async with running(one, two):
        await until(lambda: asked)
        assert (one.links.connected, report_of(one)) == ({}, NodeReport())
        verdict.set_result(failure)
        await until(lambda: one.links.connected or report_of(two).refused_by)
        assert report_of(two).refused_by.get(N1) == failure
