"""The port on which an agent tells routers its member's role."""

import asyncio
import logging
import socket
from contextlib import asynccontextmanager

import pytest

from coord.agent import role_port as port_module
from coord.agent.health.condition import MemberCondition
from coord.router.role_query import PORTS, ServerRole, ask_role, role_port
from tools.polling import eventually

NAME, IP = "payments/a", "127.0.0.1"


@pytest.fixture
def taken():
    """A socket on a free port of those that agents use."""
    with socket.socket(type=socket.SOCK_DGRAM) as own:
        for port in PORTS:
            try:
                own.bind((IP, port))
            except OSError:
                continue
            yield own
            return


@pytest.fixture
def member_port(taken):
    return taken.getsockname()[1] - PORTS.start + len(PORTS)


@asynccontextmanager
async def answering(address, **condition):
    task = asyncio.create_task(
        port_module.answer_routers(NAME, address, lambda: MemberCondition(**condition))
    )
    await asyncio.sleep(0)  # It binds in its first step.
    try:
        yield task
    finally:
        task.cancel()
        await asyncio.wait([task])


@pytest.mark.parametrize(
    ("condition", "role"),
    [
        ({"leader": True, "serving": True}, ServerRole.PRIMARY),
        ({"leader": True, "commits_wait": True}, ServerRole.PRIMARY),
        ({"leader": True}, ServerRole.OTHER),
        ({"standby": True}, ServerRole.STANDBY),
    ],
)
async def test_the_answer_follows_the_members_condition(taken, member_port, condition, role):
    taken.close()
    async with answering(f"{IP}:{member_port}", **condition):
        assert await ask_role(NAME, f"{IP}:{member_port}", 30) == role


async def test_a_member_with_a_host_name_answers_at_any_address(taken, member_port):
    taken.close()
    async with answering(f"db-a:{member_port}", standby=True):
        assert await ask_role(NAME, f"127.0.1.1:{member_port}", 30) == ServerRole.STANDBY


async def test_other_datagrams_get_no_answer(taken, member_port):
    taken.close()
    address = f"{IP}:{member_port}"
    async with answering(address, standby=True):
        with socket.socket(type=socket.SOCK_DGRAM) as other:
            for datagram in (b"", NAME.encode(), bytes(5000)):
                other.sendto(datagram, (IP, role_port(member_port)))
            assert await ask_role("payments/b", address, 0.05) is None
            assert await ask_role(NAME, address, 30) == ServerRole.STANDBY
            with pytest.raises(BlockingIOError):
                other.recv(1, socket.MSG_DONTWAIT)


async def test_a_port_that_is_in_use_is_opened_when_it_is_free(
    taken, member_port, monkeypatch, caplog
):
    monkeypatch.setattr(port_module, "BIND_RETRY_S", 0.01)
    caplog.set_level(logging.INFO)
    address = f"{IP}:{member_port}"
    async with answering(address, standby=True):
        assert await ask_role(NAME, address, 0.05) is None
        taken.close()
        assert await eventually(lambda: ask_role(NAME, address, 0.05)) == ServerRole.STANDBY
    assert caplog.text.count("routers cannot ask") == 1


async def test_another_programs_answer_is_no_role(taken, member_port):
    taken.setblocking(False)
    asking = asyncio.create_task(ask_role(NAME, f"{IP}:{member_port}", 30))
    _, router = await asyncio.get_running_loop().sock_recvfrom(taken, 100)
    taken.sendto(bytes(16) + ServerRole.STANDBY.value, router)
    assert await asking is None


@pytest.mark.parametrize("address", ["", "http://db-a/"])
async def test_a_member_without_a_port_opens_none(address):
    async with answering(address) as task:
        assert task.result() is None


def test_the_port_is_the_documented_one():
    assert [role_port(port) for port in (5432, 3306)] == [61896, 64306]
