"""How a real HAProxy holds, drains and retries under the router's commands."""

import asyncio
import fcntl
import os
import signal
import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest

from coord.errors import CoordError
from coord.router import haproxy, haproxy_admin
from coord.router.haproxy_config import CANCEL_CODE
from coord.router.idle import count_idle
from coord.router.proxy import Server
from coord.router.settings import RouterSettings
from tests.support.router import (
    Caller,
    Service,
    calling,
    disconnect,
    drain,
    post,
    until_held,
    until_more,
)
from tools.polling import eventually

pytestmark = pytest.mark.needs("haproxy")


@pytest.fixture
async def services():
    both = [await Service(name).listen() for name in "ab"]
    yield both
    for service in both:
        await service.close()


async def test_a_drain_leaves_no_request_for_the_former_primary(start, port, services):
    proxy = await start()
    await proxy.send_to(services[0].server)
    async with calling(port) as outcomes:
        for number in range(20):
            old, new = services[number % 2], services[1 - number % 2]
            await until_more(outcomes, old.name)
            await drain(proxy, old)
            old.serving, new.serving = False, True
            await disconnect(proxy, old)
            await proxy.send_to(new.server)
    assert set(outcomes.values()) == {"a", "b"}
    assert sorted(services[0].executed + services[1].executed) == sorted(outcomes)


async def test_a_drain_waits_for_a_request_in_flight(start, port, services):
    proxy, service = await start(), services[0]
    await proxy.send_to(service.server)
    slow = asyncio.create_task(post(port, "/slow"))
    await eventually(lambda: service.executed)
    await proxy.send_to()
    draining = asyncio.create_task(drain(proxy, service))
    held = asyncio.create_task(post(port))
    await until_held(proxy, 1)
    assert not draining.done()
    service.finish.set()
    await draining
    assert (await slow, service.executed) == ("a", ["/slow"])
    await proxy.send_to(service.server)
    assert await held == "a"


@pytest.mark.parametrize("protocol", ["http", "tcp"])
async def test_a_lost_host_fails_only_the_request_that_it_had(start, port, services, protocol):
    proxy, (lost, successor) = await start(protocol=protocol), services
    await proxy.send_to(lost.server)
    kept = Caller(port)
    assert await kept.post() == "a"
    in_flight = asyncio.create_task(post(port, "/slow"))
    await eventually(lambda: "/slow" in lost.executed)
    lost.lose_host()
    later = [asyncio.create_task(post(port, f"/{number}")) for number in range(5)]
    on_kept = asyncio.create_task(kept.post("/kept"))

    async def all_are_connecting():
        return (await proxy._admin.statistics())["BACKEND"]["scur"] == "8"

    await eventually(all_are_connecting)
    await disconnect(proxy, lost)
    await proxy.send_to(successor.server)
    assert await asyncio.gather(*later) == ["b"] * 5
    assert await on_kept == ("b" if protocol == "http" else "closed")
    assert await in_flight == (502 if protocol == "http" else "closed")
    assert "/slow" not in successor.executed
    kept.close()


@pytest.mark.parametrize("protocol", ["http", "tcp"])
@pytest.mark.parametrize("may_reset", [True, False])
async def test_a_request_that_was_once_held_is_ended_like_any_other(
    start, port, services, protocol, may_reset, monkeypatch
):
    # From Python 3.12 on, asyncio may already have chosen to watch its children with pidfds.
    monkeypatch.setattr("asyncio.unix_events.os", SimpleNamespace(**vars(os)))
    for name in ("os.pidfd_open", "signal.pidfd_send_signal"):  # Some builds of Python lack them.
        monkeypatch.delattr(name, raising=False)
    if not may_reset:
        monkeypatch.setattr("coord.system.descriptors.SYS_PIDFD_GETFD", -1)
    proxy, service = await start(protocol=protocol), services[0]
    request = asyncio.create_task(post(port, "/slow"))
    await until_held(proxy, 1)
    await proxy.send_to(service.server)
    await eventually(lambda: service.executed)
    await disconnect(proxy, service)
    async with asyncio.timeout(15):
        assert await request in (502, "closed")


async def test_a_refused_request_is_retried_with_pauses(start, port):
    proxy, late = await start(), Service("late")
    await proxy.send_to(late.server)
    request = asyncio.create_task(post(port))

    async def retried():
        return int((await proxy._admin.statistics())["BACKEND"]["wretr"]) > 0

    await eventually(retried)
    await late.listen()
    assert await request == "late"
    await late.close()


async def test_a_request_is_not_repeated_after_a_crash(start, port, services):
    proxy, (crashing, successor) = await start(), services
    await proxy.send_to(crashing.server)
    request = asyncio.create_task(post(port, "/slow"))
    await eventually(lambda: crashing.executed)
    await disconnect(proxy, crashing)
    await proxy.send_to(successor.server)
    await crashing.close()
    assert (await request, successor.executed) == (502, [])


async def test_the_hold_is_limited_in_time(start, port, services):
    proxy, caller = await start(hold_timeout_ms=200), Caller(port)
    await proxy.send_to(services[0].server)
    assert await caller.post() == "a"
    await proxy.send_to()
    assert await caller.post("/late") == 503
    assert caller.headers["retry-after"] == "1"
    assert "/late" not in services[0].executed
    caller.close()


async def test_the_hold_is_limited_in_number(start, port, services):
    proxy, caller = await start(max_connections=10), Caller(port)
    held = [asyncio.create_task(post(port)) for _ in range(9)]
    await until_held(proxy, 9)
    assert await caller.post() == 503
    assert caller.headers["retry-after"] == "1"
    await proxy.send_to(services[0].server)
    assert await asyncio.gather(*held) == ["a"] * 9
    caller.close()


async def test_a_low_limit_works_in_a_router_with_many_open_files(tmp_path, listener, services):
    port = listener.getsockname()[1]
    settings = RouterSettings(group="g", host="", port=0, id="r", state=tmp_path, max_connections=2)
    with socket.socket(fileno=fcntl.fcntl(listener, fcntl.F_DUPFD_CLOEXEC, 500)) as copy:
        proxy = haproxy.HAProxy(settings, [copy])
        try:
            await proxy.start()
            await proxy.send_to(services[0].server)
            assert await post(port) == "a"
        finally:
            await proxy.stop()


async def test_a_caller_that_shuts_down_its_sending_side_gets_its_answer(start, port, services):
    proxy = await start()
    for held in (True, False):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"POST / HTTP/1.0\r\n\r\n")
        writer.write_eof()
        if held:
            await until_held(proxy, 1)
            await proxy.send_to(services[0].server)
        assert (await reader.read()).startswith(b"HTTP/1.1 200")
        writer.close()


async def test_a_tcp_drain_waits_for_an_answer_but_not_for_idle_connections(start, port, services):
    proxy, service = await start(protocol="tcp"), services[0]
    await proxy.send_to(service.server)
    idle, busy = Caller(port), Caller(port)
    assert await busy.post() == "a"
    slow = asyncio.create_task(busy.post("/slow"))
    await eventually(lambda: "/slow" in service.executed)
    assert await idle.post() == "a"
    draining = asyncio.create_task(drain(proxy, service))
    await eventually(lambda: count_idle(proxy._child.pid, service.address))
    assert await count_idle(proxy._child.pid, service.address) == 1
    service.finish.set()
    assert await slow == "a"
    await asyncio.wait_for(draining, 8)
    assert await idle.post() == "closed"
    idle.close()
    busy.close()


async def test_a_reload_fails_no_request(start, port, services):
    proxy, (old, new) = await start(), services
    await proxy.send_to(old.server)
    ended = asyncio.create_task(proxy.wait())
    slow = asyncio.create_task(post(port, "/slow"))
    await eventually(lambda: old.executed)
    async with calling(port) as outcomes:
        await until_more(outcomes, "a")
        await proxy.prepare(replace(proxy._settings, max_connections=3000))
        await proxy.reload()
        await until_more(outcomes, "a")
        draining = asyncio.create_task(drain(proxy, old))
        await eventually(lambda: not proxy._sending)
        old.finish.set()
        await draining
        old.serving = False
        await proxy.send_to(new.server)
        await until_more(outcomes, "b")
    assert (await slow, set(outcomes.values())) == ("a", {"a", "b"})
    assert "Maxconn: 3001" in await proxy._admin.ask("show info")
    assert ended.cancel()


async def test_callers_wait_while_haproxy_is_replaced(start, port, services):
    first = await start()
    os.kill(first._child._process.pid, signal.SIGKILL)
    assert await first.wait() == "killed by signal 9"
    await first.stop()
    waiting = [Caller(port) for _ in range(3)]
    requests = [asyncio.create_task(caller.post()) for caller in waiting]
    await eventually(lambda: all(caller._streams for caller in waiting))
    await (await start()).send_to(services[0].server)
    assert await asyncio.gather(*requests) == ["a"] * 3
    for caller in waiting:
        caller.close()


async def test_a_stop_finishes_requests_in_flight_and_refuses_held_ones(start, port, services):
    proxy, service = await start(), services[0]
    await proxy.send_to(service.server)
    slow = asyncio.create_task(post(port, "/slow"))
    await eventually(lambda: service.executed)
    await proxy.send_to()
    held = asyncio.create_task(post(port))
    await until_held(proxy, 1)
    stopping = asyncio.create_task(proxy.stop())
    assert await held == 503
    service.finish.set()
    assert await slow == "a"
    await stopping
    assert (await proxy.wait()).startswith("exit code 0")


async def test_the_primary_may_have_an_ipv6_address(start, port):
    if not socket.has_dualstack_ipv6():
        pytest.skip("this system has no IPv6")
    proxy, service = await start(), await Service("six", "::1").listen()
    await proxy.send_to(service.server)
    assert await post(port) == "six"
    await service.close()


async def test_all_held_connections_are_released_although_none_ends(start, port, services):
    proxy, callers = await start(protocol="tcp"), [Caller(port) for _ in range(300)]
    requests = asyncio.gather(*(caller.post() for caller in callers))
    await until_held(proxy, 300)
    await proxy.send_to(services[0].server)
    assert await asyncio.wait_for(requests, 20) == ["a"] * 300
    for caller in callers:
        caller.close()


@pytest.mark.parametrize("command", ["disable server primary/s0", "enable server primary/full"])
async def test_a_proxy_that_does_not_obey_fails_its_check(start, port, services, command):
    proxy = await start()
    await proxy.send_to(services[0].server)
    async with calling(port) as outcomes:
        while len(outcomes) < 20:
            await proxy.check()
    await proxy._admin.order(command)
    with pytest.raises(CoordError, match="does not use the servers"):
        await proxy.check()


async def test_a_proxy_that_keeps_holding_fails_its_check(start, port, services, monkeypatch):
    proxy, service = await start(), services[0]
    await proxy.send_to(service.server)
    monkeypatch.setattr(haproxy, "SERVER_MAXCONN", 1)
    await proxy._admin.order("set maxconn server primary/s0 1")
    requests = asyncio.gather(post(port, "/slow"), post(port, "/slow"))
    await until_held(proxy, 1)
    with pytest.raises(CoordError, match="does not release"):
        await proxy.check()
    service.finish.set()
    await requests


async def test_a_member_is_reported_while_it_refuses_connections(start, port, monkeypatch):
    monkeypatch.setattr(haproxy, "UNREACHABLE_S", 0.9)
    proxy, late = await start(), Service("late")
    await proxy.send_to(late.server)

    async def is_reported(expected):
        await proxy.check()
        return (late.address in "".join(map(str, proxy.warnings()))) == expected

    request = asyncio.create_task(post(port))
    await eventually(lambda: is_reported(True))
    await late.listen()
    assert await request == "late"
    await eventually(lambda: is_reported(False))
    await late.close()


@pytest.mark.parametrize("reuse", [False, True])
async def test_servers_join_and_leave_without_failing_a_request(start, port, services, reuse):
    proxy, (a, b) = await start(to="owners", reuse_connections=reuse), services
    dead = [Service("dead") for _ in range(2)]
    async with calling(port) as outcomes:
        for leaving, staying in ((a, b), (b, a)) * 3:
            a.serving = b.serving = True
            await proxy.send_to(*(one.server for one in (a, b, *dead)))
            await until_more(outcomes, leaving.name)
            await proxy.send_to(staying.server)
            await proxy.drain(leaving.address)
            leaving.serving = False
            await proxy.disconnect(leaving.address)
            await until_more(outcomes, staying.name)
    assert set(outcomes.values()) == {"a", "b"}
    for service in dead:
        await service.close()


@pytest.mark.parametrize("reuse", [False, True])
async def test_a_connection_is_reused_only_on_request_and_by_its_caller(
    start, port, services, reuse
):
    proxy, callers = await start(reuse_connections=reuse), [Caller(port), Caller(port)]
    await proxy.send_to(services[0].server)
    assert [await caller.post() for caller in callers * 3] == ["a"] * 6
    assert services[0].connections == (2 if reuse else 6)
    for caller in callers:
        caller.close()


async def test_a_session_outlives_a_reload_but_not_its_member(start, port, services, monkeypatch):
    monkeypatch.setattr(haproxy, "RECONNECT_S", 0)
    proxy = await start(protocol="mysql", to="standbys", spread_sessions=True)
    callers = [Caller(port), Caller(port)]
    await proxy.send_to(*(one.server for one in services))
    at = {await caller.post(): caller for caller in callers}
    await proxy.prepare(replace(proxy._settings, max_connections=3000))
    await proxy.reload()
    await drain(proxy, services[0])
    assert await at["a"].post() == "a"
    await proxy.disconnect(services[0].address)
    assert [await at[name].post() for name in "ab"] == ["closed", "b"]
    for caller in callers:
        caller.close()


@pytest.mark.parametrize(("to", "count"), [("primary", 1), ("standbys", 2)])
async def test_a_cancel_request_reaches_every_server_while_callers_are_held(start, port, to, count):
    request, received = (16).to_bytes(4) + CANCEL_CODE.to_bytes(4) + b"pid+key.", []

    async def record(reader, writer):
        received.append(await reader.readexactly(16))
        writer.close()

    servers = [await asyncio.start_server(record, "127.0.0.1") for _ in range(count)]
    proxy = await start(protocol="postgres", to=to)
    await proxy.send_to(
        *(Server(f"127.0.0.1:{one.sockets[0].getsockname()[1]}") for one in servers)
    )
    await proxy.send_to()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(request)
    await reader.read()
    assert received == [request] * count
    for one in (writer, *servers):
        one.close()


async def test_hosts_are_spread_and_each_stays_with_its_member(start, port, services):
    proxy, (a, b), writers = await start(protocol="mysql", to="standbys"), services, []

    async def member_of(host):
        source = (f"127.0.0.{host}", 0)
        reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=source)
        writers.append(writer)
        writer.write(b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        return (await reader.readexactly(1)).decode()

    async def members_of(hosts):
        """For each host, the members of two sessions that it opens at once."""
        return {"".join(await asyncio.gather(member_of(one), member_of(one))) for one in hosts}

    early, late = range(1, 10), range(10, 60)
    await proxy.send_to(a.server)
    assert await members_of(early) == {"aa"}
    await proxy.send_to(a.server, b.server)
    assert await members_of(late) == {"aa", "bb"}
    await asyncio.sleep(1.5)  # A host without sessions would be forgotten.
    assert await members_of(early) == {"aa"}
    for servers in ([b.server], [a.server, b.server]):
        await proxy.send_to(*servers)
        assert await members_of(early) == {"bb"}
    for writer in writers:
        writer.close()


async def test_a_statement_is_waited_for_but_not_an_idle_session(start, port, services):
    proxy, service = await start(protocol="mysql"), services[0]
    await proxy.send_to(service.server)
    idle, busy = Caller(port), Caller(port)
    assert [await idle.post(), await busy.post()] == ["a", "a"]
    await asyncio.sleep(0.05)  # The kernel's clock must advance.
    slow = asyncio.create_task(busy.post("/slow"))
    await eventually(lambda: "/slow" in service.executed)
    finishing = asyncio.create_task(proxy.finish(service.address))
    await asyncio.wait([finishing], timeout=0.5)
    assert not finishing.done()
    service.finish.set()
    assert await slow == "a"
    await asyncio.wait_for(finishing, 30)
    idle.close()
    busy.close()


async def test_a_slow_proxy_gets_more_time_only_to_start(start, port, services, monkeypatch):
    connect = asyncio.open_unix_connection

    async def late(path):
        streams = await connect(path)
        await asyncio.sleep(0.2)
        return streams

    monkeypatch.setattr(haproxy_admin, "TIMEOUT_S", 0.1)
    monkeypatch.setattr(asyncio, "open_unix_connection", late)
    proxy = await start()
    with pytest.raises(TimeoutError):
        await proxy.send_to(services[0].server)
    monkeypatch.undo()
    await proxy.send_to(services[1].server)
    assert await post(port) == "b"
