"""What resolvers hear."""

import asyncio
import socket
import struct
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import dns.asyncquery
import dns.message
import dns.rcode
import pytest
from dns.exception import Timeout
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.core.ids import GroupName, Handle, LogIndex, MemberId
from coord.errors import ConfigError
from coord.limits.scheduler import BURST_S
from coord.system import SystemClock
from coord.web import dns as dns_port
from coord.web.dns import DnsServer, start_dns
from coord.web.dns_records import Names
from tests.web.fake_node import FakeNode
from tests.web.raw_client import connect, read_to_end

LOCAL = "127.0.0.1"
TIMEOUT_S = 60


class Port:
    def __init__(self, node: FakeNode, server: DnsServer) -> None:
        self.node = node
        self.server = server

    async def ask(self, name: str, kind: str = "A", **options: Any) -> dns.message.Message:
        """Over UDP, again and again as resolvers do: a busy node may drop a question."""
        query = dns.message.make_query(f"{name}.coord.internal", kind, **options)
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                try:
                    return await dns.asyncquery.udp(
                        query, LOCAL, timeout=2, port=self.server.udp_port
                    )
                except Timeout:
                    continue

    async def told(self, name: str, kind: str = "A") -> list[str]:
        """Every record of the answer, as text."""
        answer = await self.ask(name, kind)
        assert answer.rcode() == dns.rcode.NOERROR
        return sorted(f"{record}" for told in answer.answer for record in told)


@asynccontextmanager
async def answering() -> AsyncIterator[Port]:
    node = FakeNode()
    server = await start_dns(node, f"{LOCAL}:0")
    yield Port(node, server)
    server.close()


def place(node: FakeNode, *addresses: str) -> None:
    """Gives the members, in the order in which they came, these addresses."""
    for number, address in enumerate(addresses, 1):
        handle = Handle(number)
        node.state.sessions[handle] = replace(node.state.sessions[handle], address=address)


async def test_the_primarys_address_and_port_are_told_and_never_to_be_kept() -> None:
    async with answering() as port:
        port.node.add_group("payments", "a", "b", owner="a")
        place(port.node, "10.0.0.11:9001", "[fd00::12]:9002")
        assert await port.told("payments") == ["10.0.0.11"]
        assert await port.told("primary.payments") == ["10.0.0.11"]
        assert await port.told("payments", "AAAA") == []
        assert await port.told("standby.payments", "AAAA") == ["fd00::12"]
        [service] = await port.told("_primary._tcp.payments", "SRV")
        assert service == "0 1 9001 0a00000b.addr.coord.internal."
        assert await port.told("0a00000b.addr") == ["10.0.0.11"]
        answer = await port.ask("payments")
        assert [told.ttl for told in answer.answer] == [0]


async def test_members_with_host_names_are_told_by_name() -> None:
    async with answering() as port:
        port.node.add_group("payments", "a", "b", "c", owner="a")
        assert await port.told("payments") == ["a.example."]
        assert await port.told("_primary._tcp.payments", "SRV") == ["0 1 9001 a.example."]
        assert await port.told("standby.payments") == [], "a name stands for one other only"
        names = ["0 1 9001 b.example.", "0 1 9001 c.example."]
        assert await port.told("_standby._tcp.payments", "SRV") == names


async def test_only_standbys_in_service_are_told() -> None:
    async with answering() as port:
        port.node.add_group("payments", "a", "b", "c", owner="a")
        place(port.node, "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1")
        assert await port.told("standby.payments") == ["10.0.0.2", "10.0.0.3"]
        members = port.node.state.members[GroupName("payments")]
        members[MemberId("b")] = replace(members[MemberId("b")], drained="kernel upgrade")
        assert await port.told("standby.payments") == ["10.0.0.3"]


async def test_a_node_that_cannot_know_says_so_and_nothing_older() -> None:
    async with answering() as port:
        port.node.add_group("payments", "a", owner="a")
        port.node.cut_off(for_ms=1000)
        for name in ("payments", "nonsense"):
            answer = await port.ask(name)
            assert (answer.rcode(), answer.answer) == (dns.rcode.SERVFAIL, [])
        port.node.rejoin()
        assert await port.told("payments")
        port.node.engine = replace(port.node.engine, commit_index=LogIndex(5000))
        assert (await port.ask("payments")).rcode() == dns.rcode.SERVFAIL, "it is catching up"


async def test_a_group_without_a_primary_exists_and_an_unknown_one_does_not() -> None:
    async with answering() as port:
        port.node.add_group("payments", "a")
        assert await port.told("payments") == []
        for name in ("nonsense", "_primary._tcp.nonsense", "standby.nonsense"):
            answer = await port.ask(name)
            assert answer.rcode() == dns.rcode.NXDOMAIN
            assert [told.ttl for told in answer.authority] == [0], "it may exist in a moment"


async def test_large_letters_mean_the_same_but_never_another_group() -> None:
    async with answering() as port:
        port.node.add_group("Orders.eu", "a", owner="a")
        assert await port.told("oRDERS.EU") == ["a.example."]
        port.node.add_group("orders.eu", "b", owner="b")
        assert (await port.ask("Orders.eu")).rcode() == dns.rcode.NXDOMAIN


async def test_other_names_are_refused_not_looked_up() -> None:
    async with answering() as port:
        query = dns.message.make_query("example.com", "A")
        answer = await dns.asyncquery.tcp(query, LOCAL, TIMEOUT_S, port.server.tcp_port)
        assert answer.rcode() == dns.rcode.REFUSED


async def test_what_is_too_long_for_a_datagram_is_told_over_tcp() -> None:
    async with answering() as port:
        port.node.add_group("search", *(f"member-{number}" for number in range(100)))
        answer = await port.ask("_standby._tcp.search", "SRV")
        assert answer.flags & dns.flags.TC
        query = dns.message.make_query("_standby._tcp.search.coord.internal", "SRV")
        answer = await dns.asyncquery.tcp(query, LOCAL, TIMEOUT_S, port.server.tcp_port)
        assert len(answer.answer[0]) == 64, "more than anybody tries"


async def test_nonsense_over_tcp_ends_the_connection_and_only_that() -> None:
    async with answering() as port:
        port.node.add_group("payments", "a", owner="a")
        for nonsense in (b"\xff\xff", b"\x00\x0c" + bytes(12)):
            reader, writer = await asyncio.open_connection(LOCAL, port.server.tcp_port)
            writer.write(nonsense)
            async with asyncio.timeout(TIMEOUT_S):
                assert await reader.read() == b""
            writer.close()
        assert await port.told("payments")


async def test_a_port_in_use_is_told_with_what_to_do() -> None:
    async with answering() as port:
        with pytest.raises(ConfigError, match=r"cannot open .* another `dns` address"):
            await start_dns(FakeNode(), f"{LOCAL}:{port.server.tcp_port}")


QUERY = dns.message.make_query("_primary._tcp.payments.coord.internal", "SRV").to_wire()


@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=600), st.integers(0, len(QUERY)), st.text(max_size=80))
def test_no_packet_and_no_members_address_breaks_it(noise: bytes, cut: int, host: str) -> None:
    node = FakeNode()
    node.add_group("payments", "a", owner="a")
    place(node, f"{host}:9001")
    names = Names(node)
    names.answer(noise)
    names.answer(QUERY[:cut] + noise)
    assert names.answer(QUERY)
    answer = names.answer(QUERY) or b""
    assert names.answer(answer) is None, "two of them would answer each other for ever"


async def test_idle_connections_do_not_lock_out_a_resolver():
    async with answering() as port, connect(port.server.tcp_port, dns_port.DNS_MAX + 8):
        query = dns.message.from_wire(QUERY)
        answer = await dns.asyncquery.tcp(query, LOCAL, TIMEOUT_S, port.server.tcp_port)
        assert answer.rcode() == dns.rcode.NXDOMAIN


async def test_pipelined_questions_are_answered_up_to_a_limit():
    framed = len(QUERY).to_bytes(2, "big") + QUERY
    async with answering() as port:
        for questions, all_answered in ((20, True), (1000, False)):
            async with connect(port.server.tcp_port) as [(reader, writer)]:
                writer.write(framed * questions)
                writer.write_eof()
                answers = (await read_to_end(reader)).count(QUERY[12:])
                assert (answers == questions) == all_answered


async def test_datagrams_wait_while_the_share_is_used_up(monkeypatch):
    clock, answered_s = SystemClock(), []

    def answer_slowly(self, packet, *, over_tcp=False):
        answered_s.append(clock.engine_s())
        time.sleep(0.02)
        return packet

    monkeypatch.setattr(Names, "answer", answer_slowly)
    async with answering() as port, asyncio.timeout(TIMEOUT_S):
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.setblocking(False)
            for _ in range(6):
                client.sendto(QUERY, (LOCAL, port.server.udp_port))
            for _ in range(6):
                await asyncio.get_running_loop().sock_recv(client, 512)
    assert answered_s[-1] - answered_s[0] >= (5 * 0.02 - BURST_S) / dns_port.SHARE


EDNS_QUERY = dns.message.make_query("payments.coord.internal", "A", use_edns=0).to_wire()


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 20), st.binary(max_size=40), st.booleans())
def test_no_edns_option_raises(code, value, over_tcp):
    option = struct.pack("!HH", code, len(value)) + value
    packet = EDNS_QUERY[:-2] + struct.pack("!H", len(option)) + option
    node = FakeNode()
    node.add_group("payments", "a", owner="a")
    answer = Names(node).answer(packet, over_tcp=over_tcp)
    assert answer is None or answer[:2] == packet[:2]
