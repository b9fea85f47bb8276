"""The warning about a second process that asks for a live member's id."""

from types import SimpleNamespace

import pytest

from coord.core.commands import Renew
from coord.core.state import LockMode, Opening
from coord.errors import AlreadyExists
from coord.server.member.sessions import SessionCommands
from coord.server.member.shared_ids import REMEMBER_S, SharedIds, shared_id_warnings
from coord.store.v1.peer_pb2 import NodeReport
from tests.support.server.sessions import Node


class Scene(Node):
    def __init__(self):
        super().__init__()
        self.now_s = 0
        self.ids = SharedIds(SimpleNamespace(engine_s=lambda: self.now_s))
        self.commands = SessionCommands(self, self.rng, self.ids)

    async def ask_twice(self, live, *, leases, renewed):
        for _ in range(2):
            with pytest.raises(AlreadyExists):
                await self.open(address="new:1")
            self.now_s += leases * live.ttl_ms / 1000
            index, rest = self.state.renewed[live.handle]
            self.state.renewed[live.handle] = index + renewed, rest

    def warnings(self, group="g"):
        self.ids.add_to_report(report := NodeReport())
        return list(shared_id_warnings(self.state, group, [report, report]))


@pytest.mark.parametrize("end", ["stops asking", "gets the id"])
async def test_a_process_that_keeps_asking_is_named_until_that_ends(end):
    scene = Scene()
    await scene.ask_twice(live := await scene.open(address="old:1"), leases=1.1, renewed=True)
    (warning,) = scene.warnings()
    assert (warning.code, warning.member) == ("member_id_shared", "a")
    assert "at old:1, and the other at new:1" in warning.message
    assert scene.warnings("other") == []
    if end == "stops asking":
        scene.now_s += REMEMBER_S
    else:
        scene.end(live)
        await scene.open(address="new:1")
    assert scene.warnings() == []


@pytest.mark.parametrize(("leases", "renewed"), [(0.9, True), (3, False)])
async def test_a_restarted_process_that_awaits_its_predecessor_is_not_named(leases, renewed):
    scene = Scene()
    await scene.ask_twice(await scene.open(), leases=leases, renewed=renewed)
    assert scene.warnings() == []


async def test_neither_a_waiting_lock_nor_an_id_without_a_session_is_named():
    scene = Scene()
    live = await scene.open()
    for _ in range(2):
        for fields in ({"member": "a", "lock": LockMode.WAIT}, {"member": "b"}):
            scene.ids.note_refusal(scene.state, Opening(id=b"new", group="g", **fields))
        scene.now_s += 1.1 * live.ttl_ms / 1000
        scene.apply(Renew(handles=(live.handle,), sequences=(1,)))
    assert scene.warnings() == []


async def test_a_process_that_awaited_the_previous_session_does_not_count_against_the_next():
    scene = Scene()
    await scene.ask_twice(live := await scene.open(), leases=0.9, renewed=True)
    scene.end(live)
    live = await scene.open()
    await scene.ask_twice(live, leases=0.9, renewed=True)
    assert scene.warnings() == []
    await scene.ask_twice(live, leases=0.9, renewed=True)
    assert len(scene.warnings()) == 1


async def test_only_the_latest_refusals_are_remembered(monkeypatch):
    monkeypatch.setattr("coord.server.member.shared_ids.REMEMBERED_MAX", 1)
    scene = Scene()
    await scene.open("b")
    await scene.ask_twice(await scene.open(), leases=1.1, renewed=True)
    assert scene.warnings()
    with pytest.raises(AlreadyExists):
        await scene.open("b", address="new:2")
    assert scene.warnings() == []
