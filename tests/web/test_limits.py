"""Limits on the HTTP port's connections, input, output and event loop time."""

import asyncio
import json
import ssl
import time

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.config.certs import create_authority, issue
from coord.config.tls import TlsIdentity
from coord.limits import http, tcp_port
from coord.limits.descriptors import HTTP_MAX
from coord.limits.scheduler import BURST_S
from coord.system import SystemClock
from coord.web import admission, build_queue, encoding, json_api, sender
from coord.wire.api import duration_to_proto
from coord.wire.json import to_json_dict
from tests.support.statuses import complete
from tests.support.web.raw_client import TIMEOUT_S, connect, exchange, read_to_end, request

HEALTH = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"
STATUS = request(b"GET /v1/status")


def large_group(slots=2000):
    member = types_pb2.Member(id="é", labels={"k": "v" * 3000}, lease_left=duration_to_proto(1500))
    return types_pb2.Group(
        name="search",
        slots=[types_pb2.Slot(index=index, owner="a", term=7) for index in range(slots)],
        members=[member, types_pb2.Member()],
    )


@pytest.mark.slow
async def test_idle_connections_do_not_lock_out_a_health_check(serving):
    async with serving() as port, connect(port.server.port, HTTP_MAX + 8) as idle:
        assert (await port.get("/healthz"))[0] == 200
        assert await read_to_end(idle[0][0]) == b""


async def test_connections_count_before_their_tls_handshake(serving, tmp_path):
    files = [create_authority(tmp_path), *issue(tmp_path, "n1", hosts=["127.0.0.1"])]
    tls = TlsIdentity(*files, *(path.read_bytes() for path in files)).http_context()
    trusting = ssl.create_default_context(cafile=files[0])
    async with (
        serving(tls=tls, connections_max=8) as port,
        connect(port.server.port, 20) as stuck,
        connect(port.server.port, ssl=trusting, server_hostname="127.0.0.1") as [(reader, writer)],
    ):
        writer.write(request(b"GET /healthz"))
        assert b" 200 " in await read_to_end(reader)
        assert sum(not idle.at_eof() for idle, _ in stuck) <= 8


@pytest.mark.slow
async def test_new_connections_are_accepted_at_a_bounded_rate(serving, monkeypatch):
    monkeypatch.setattr(tcp_port, "CONNECTION_COST_S", 0.01)
    clock = SystemClock()
    async with serving() as port:
        started_s = clock.engine_s()
        checks = (exchange(port.server.port, request(b"GET /healthz")) for _ in range(12))
        assert set(await asyncio.gather(*checks)) == {200}
        assert clock.engine_s() - started_s >= (11 * 0.01 - BURST_S) / tcp_port.ACCEPT_SHARE


async def test_an_incomplete_request_head_times_out(serving, monkeypatch):
    monkeypatch.setattr(http, "IDLE_S", 0.2)
    async with serving() as port, connect(port.server.port) as [(reader, writer)]:
        writer.write(HEALTH[:-2])
        assert await read_to_end(reader) == b""


@pytest.mark.slow
async def test_a_huge_request_head_is_not_read(serving, monkeypatch):
    monkeypatch.setattr(http, "IDLE_S", 0.5)
    huge = request(b"GET /healthz", *[b"X: " + b"x" * 8000] * 100)
    async with serving() as port:
        assert await exchange(port.server.port, huge) is None


@pytest.mark.parametrize(("count", "answers"), [(http.PIPELINED_MAX, http.PIPELINED_MAX), (500, 0)])
async def test_pipelined_requests_are_bounded(serving, count, answers):
    async with serving() as port, connect(port.server.port) as [(reader, writer)]:
        writer.write(HEALTH * (count - 1) + request(b"GET /healthz"))
        assert (await read_to_end(reader)).count(b" 200 OK") == answers


async def test_a_keep_alive_client_never_notices_the_input_limit(serving):
    async with serving() as port:
        for _ in range(40):
            assert (await port.get("/healthz", Padding="x" * 7000))[0] == 200


async def test_waiting_pages_leave_capacity_for_probes_and_other_addresses(serving):
    async with serving(connections_max=8) as port, connect(port.server.port, 3) as held:
        incomplete = request(
            b"POST /v1/session",
            b"Origin: http://localhost",
            b"Content-Type: application/json",
            body=b"{}",
        )[:-1]
        for _, writer in held:
            writer.write(incomplete)
        async with asyncio.timeout(5):
            while (await port.get("/v1/status"))[0] != 429:
                pass
        async with port.client.get("/v1/status") as refused:
            assert refused.headers["Retry-After"] == "1"
            assert (await refused.json())["error"]["reason"] == "TOO_MUCH"
        assert (await port.get("/healthz"))[0] == 200
        async with connect(port.server.port, local_addr=("127.0.0.2", 0)) as [(reader, writer)]:
            writer.write(STATUS)
            assert b" 200 " in await read_to_end(reader)


@pytest.mark.slow
async def test_pages_wait_for_their_share_and_probes_do_not(serving, monkeypatch):
    clock, started_s = SystemClock(), []
    first_done = asyncio.Event()

    async def encode_slowly(message):
        started_s.append(clock.engine_s())
        time.sleep(0.2)  # noqa: ASYNC251 -- stands for work that blocks the loop
        first_done.set()
        return b"{}"

    monkeypatch.setattr(json_api, "encode_json", encode_slowly)
    async with serving() as port:
        pages = asyncio.gather(port.get("/v1/status"), port.get("/v1/status"))
        await first_done.wait()
        assert (await port.get("/healthz"))[0] == 200
        assert len(started_s) == 1
        assert await pages == [(200, "{}")] * 2
    assert started_s[1] - started_s[0] >= (0.2 - BURST_S) / admission.PAGES_SHARE


@pytest.mark.slow
async def test_a_large_reply_is_converted_in_small_parts(serving, monkeypatch):
    sizes = []

    def convert(message):
        sizes.append(message.ByteSize())
        return to_json_dict(message)

    monkeypatch.setattr(encoding, "to_json_dict", convert)
    async with serving() as port:
        port.api.set_status(large_group(), violations=["careful"])
        _, text = await port.get("/v1/status")
        assert text == json.dumps(to_json_dict(complete(port.api.responses["GetStatus"])))
    assert max(sizes) < 4096


async def test_conversion_lets_other_tasks_run():
    converting = asyncio.create_task(
        encoding.encode_json(admin_pb2.GetGroupResponse(group=large_group()))
    )
    iterations = 0
    while not converting.done():
        iterations += 1
        await asyncio.sleep(0)
    assert iterations >= len(converting.result()) // (2 * encoding.SLICE_CHARACTERS) > 2


@pytest.mark.slow
async def test_the_queue_of_large_replies_is_bounded(serving, monkeypatch):
    monkeypatch.setattr(build_queue, "QUEUED_PER_CLIENT_MAX", 2)
    async with serving() as port:
        port.api.set_status(large_group())
        answers = await asyncio.gather(*(port.get("/v1/status") for _ in range(6)))
        assert {status for status, _ in answers} == {200, 429}


@pytest.mark.slow
async def test_the_oldest_unread_reply_is_dropped_at_the_memory_limit(serving, monkeypatch):
    size = 3_000_000
    monkeypatch.setattr(sender, "UNSENT_BYTES_MAX", size * 3 // 2)
    async with serving() as port, connect(port.server.port) as [(reader, writer)]:
        port.api.set_status(violations=["x" * size])
        writer.write(STATUS)
        await reader.readline()
        assert len((await port.get("/v1/status"))[1]) > size
        assert len(await read_to_end(reader)) < size


@pytest.mark.slow
async def test_a_client_that_does_not_read_is_disconnected(serving, monkeypatch):
    size = 3_000_000
    monkeypatch.setattr(sender, "SEND_TIMEOUT_S", 0.2)
    async with serving(connections_max=3) as port, connect(port.server.port) as [(reader, writer)]:
        port.api.set_status(violations=["x" * size])
        writer.write(STATUS)
        await reader.readline()
        async with asyncio.timeout(TIMEOUT_S):
            while (await port.get("/v1/session"))[0] == 429:
                pass
        assert len(await read_to_end(reader)) < size


@pytest.mark.slow
async def test_event_streams_get_a_quarter_of_the_connections(serving):
    async with (
        serving(connections_max=8) as port,
        port.client.get("/events") as first,
        port.client.get("/events") as second,
        port.client.get("/events") as third,
        connect(port.server.port, 20),
    ):
        assert [first.status, second.status, third.status] == [200, 200, 429]
        assert (await port.get("/v1/status"))[0] == 200
        for _ in range(2):
            assert b"event: status" in await first.content.readuntil(b"\n\n")
