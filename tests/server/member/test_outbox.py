"""The outbox merges acks and roles, orders its messages and bounds its queue."""

import asyncio
from typing import Any

import pytest

from coord.core.commands import Open
from coord.core.state import Opening, Session
from coord.server.member.outbox import Outbox
from coord.server.member.roles import RoleEncoder
from coord.server.rpc.headers import Headers


@pytest.fixture
def node(one_node: Any) -> Any:
    node = one_node()
    node.create("payments")
    return node


@pytest.fixture
def outbox(node: Any) -> Outbox:
    return Outbox(Headers(node), RoleEncoder(node), waiting_max=3)


def member(node: Any, name: str) -> Session:
    opening = Opening(id=name.encode().ljust(16), group="payments", member=name)  # type: ignore[arg-type]
    node.apply(Open(request_id=name, opening=opening))
    return node.state.session_of("payments", name)  # type: ignore[no-any-return]


def kinds(outbox: Outbox) -> list[Any]:
    taken = []
    while (response := outbox.take()) is not None:
        taken.append(response.WhichOneof("kind"))
    return taken


async def test_of_many_acks_and_roles_the_newest_are_kept(node: Any, outbox: Outbox) -> None:
    session = member(node, "m1")
    for sequence in range(1, 1000):
        outbox.unacked[session.id] = sequence
        outbox.acked([(session.id, sequence)])
        outbox.roles_changed(session, node.state.applied)
    acks, roles = outbox.take(), outbox.take()
    assert roles is not None
    assert [entry.term for entry in roles.roles.owned] == [1]
    assert roles.roles.index == node.state.applied
    assert acks is not None
    assert [ack.sequence for ack in acks.acks.acks] == [999]
    assert outbox.take() is None


async def test_a_vouched_heartbeat_is_acknowledged_once_and_without_an_index(node, outbox):
    session = member(node, "m1")
    for sequence in range(1, 5):
        outbox.unacked[session.id] = sequence
        outbox.vouched([(session.id, sequence), (session.id, sequence + 1)])
        response = outbox.take()
        assert (response.acks.acks[0].sequence, response.header.applied_index) == (sequence, 0)
    outbox.acked([(session.id, sequence) for sequence in range(1, 5)])
    outbox.roles_changed(session, node.state.applied)
    assert kinds(outbox) == ["roles"]
    outbox.unacked[session.id] = 5
    outbox.acked([(session.id, 5)])
    assert outbox.take().header.applied_index == node.state.applied


async def test_roles_are_written_before_a_release_request(node: Any, outbox: Outbox) -> None:
    session = member(node, "m1")
    outbox.release_requested(session, 0, 1, 1000, "")  # type: ignore[arg-type]
    outbox.queue_opened(session)
    assert kinds(outbox) == ["opened", "roles", "release_requested"]


async def test_acknowledgements_go_first(node: Any, outbox: Outbox) -> None:
    session = member(node, "m1")
    outbox.queue_roles(session)
    outbox.unacked[session.id] = 1
    outbox.acked([(session.id, 1)])
    assert kinds(outbox) == ["acks", "roles"]


async def test_a_heartbeat_that_a_later_one_has_replaced_gets_one_empty_reply(node, outbox):
    session = member(node, "m1")
    outbox.unacked[session.id], outbox.owes_reply = 1, True
    outbox.acked([(session.id, 2)])
    assert outbox.take().WhichOneof("kind") is None
    outbox.acked([(session.id, 3)])
    assert outbox.take() is None


async def test_a_heartbeat_is_acknowledged_only_by_the_node_that_received_it(
    node: Any, outbox: Outbox
) -> None:
    session = member(node, "m1")
    outbox.unacked[session.id] = 1
    outbox.acked([(session.id, 2)])  # It went to another node.
    assert not outbox.waiting
    outbox.unacked[session.id] = 4
    outbox.acked([(session.id, 3)])
    outbox.acked([(session.id, 4)])
    acks = outbox.take()
    assert acks is not None
    assert [ack.sequence for ack in acks.acks.acks] == [4]
    assert not outbox.unacked


async def test_nothing_follows_the_end_of_a_session(node: Any, outbox: Outbox) -> None:
    session = member(node, "m1")
    outbox.queue_roles(session)
    outbox.unacked[session.id] = 1
    outbox.acked([(session.id, 1)])
    outbox.closed(session.id, "expired", "")
    assert kinds(outbox) == ["closed"]


async def test_messages_are_written_one_at_a_time_until_the_end(node: Any, outbox: Outbox) -> None:
    written, read = [], asyncio.Event()

    async def write(message):
        written.append(message)
        await read.wait()

    outbox.queue_opened(member(node, "m1"))
    writer = asyncio.create_task(outbox.write_all(write))
    await asyncio.sleep(0)
    assert (len(written), outbox.waiting) == (1, True)
    read.set()
    outbox.finish()
    await writer
    assert (len(written), outbox.waiting) == (2, False)


async def test_the_message_queue_is_bounded(node: Any, outbox: Outbox) -> None:
    session = member(node, "m1")
    for _ in range(4):
        outbox.queue_opened(session)
    assert outbox.overflowed
    assert kinds(outbox) == ["roles"]
