"""The order of a rolling restart, and what ends it. Real agents run in tests/agent."""

import asyncio
from dataclasses import replace

import pytest

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.commands import (
    AdvanceRestart,
    DropAppointment,
    Ending,
    RaiseLevel,
    Renew,
    SetDrain,
    SetPromotable,
    Transfer,
)
from coord.core.fsm.restore import restore_state
from coord.core.fsm.transfers import is_eligible
from coord.core.levels import RESTART_LEVEL
from coord.core.planning.ranking import FAILED, Report
from coord.core.replication import Replication, ReplicationState
from coord.core.restarts import RestartPhase, RestartStatus
from coord.core.state import Cause
from coord.errors import Conflict
from coord.server.admin import restart_runner
from coord.server.admin.drills import Drills
from coord.server.admin.restarts import Restarts
from coord.server.admin.scheduler import Scheduler
from coord.server.admin.submit import CommandSubmitter
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.wire.diagnostics import WOULD_NOT_START
from coord.wire.states import decode_state, encode_state
from tests.support.server.one_node import OneNode, RandomSource, join
from tools.polling import eventually

UP = types_pb2.PendingSetting(name="up", order=types_pb2.RESTART_ORDER_STANDBYS_FIRST)
DOWN = types_pb2.PendingSetting(name="down", order=types_pb2.RESTART_ORDER_PRIMARY_FIRST)
OTHER = types_pb2.PendingSetting(name="other")
SESSION = types_pb2.PendingSetting(name="member.zone", agent=True)


class Database(OneNode):
    """A node with the group "g", whose primary is "a"."""

    def __init__(self, members="abc", *, strict=False):
        super().__init__()
        self.apply(RaiseLevel(level=RESTART_LEVEL))
        self.create("g", lease_ms=60_000)
        self.pending, self.warnings = {}, {}
        status = RestartStatus(ready=True, runs_on_standby=True, needs_standby=strict)
        streaming = Replication(state=ReplicationState.STREAMING)
        for name in members:
            join(self, name)
            self.member_reports[self.handle(name)] = Report(restart=status, replication=streaming)
        term = self.group.slots[0].term
        self.apply(
            SetPromotable(
                request_id="", group="g", slot=0, term=term, data="d", heirs=tuple(members)
            )
        )
        rng = RandomSource()
        self.scheduler = Scheduler(self, Drills(self, rng), rng)
        self._rpc = Restarts(self, Headers(self), CommandSubmitter(self, rng), self.scheduler)

    @property
    def group(self):
        return self.state.groups["g"]

    def handle(self, name):
        return self.state.session_of("g", name).handle

    def facts(self, session):
        name = self.state.sessions[session].member
        diagnostics = types_pb2.Diagnostics(
            examined=True, pending_settings=self.pending.get(name), **self.warnings.get(name, {})
        )
        return replace(super().facts(session), diagnostics=diagnostics)

    def report(self, name, **changes):
        handle = self.handle(name)
        self.member_reports[handle] = replace(self.member_reports[handle], **changes)

    def eligible(self, name):
        return is_eligible(self.state, self.state.session_of("g", name))

    def advance(self, ms):
        handles = tuple(self.state.sessions)
        self.pass_ms(ms)
        self.apply(Renew(handles=handles, sequences=(self.state.applied,) * len(handles)))

    async def request(self, **fields):
        request = admin_pb2.RestartGroupRequest(group="g", **fields)
        return await self._rpc.RestartGroup(request, AdminCall(actor="anna"))

    async def plan(self, **fields):
        steps = (await self.request(dry_run=True, **fields)).steps
        marks = {"standby": "", "switchover": ">", "in_place": "="}
        return " ".join(f"{s.member}{marks[s.method]}{'!' * bool(s.downtime)}" for s in steps)

    async def until(self, phase):
        await eventually(lambda: self.group.restart and self.group.restart.phase == phase)


@pytest.fixture(autouse=True)
def no_settling(monkeypatch):
    monkeypatch.setattr(restart_runner, "SETTLE_MS", 0)
    monkeypatch.setattr(restart_runner, "POLL_S", 0.005)


@pytest.mark.parametrize(
    ("pending", "expected"),
    [
        ({"a": [UP], "b": [UP], "c": [UP]}, "b c a>"),
        ({"a": [DOWN], "b": [DOWN], "c": [DOWN]}, "a= b c"),
        ({"a": [UP, DOWN], "b": [UP, DOWN], "c": [DOWN]}, "b a= b c"),
        ({"b": [DOWN], "c": [OTHER]}, "b c"),
        ({"a": [SESSION], "c": [OTHER]}, "c"),
        ({}, ""),
    ],
)
async def test_the_pending_settings_decide_the_order(pending, expected):
    node = Database()
    node.pending = pending
    assert await node.plan(pending=True) == expected


async def test_members_that_would_break_the_order_are_refused():
    node = Database()
    node.pending = dict.fromkeys("abc", (UP, DOWN))
    with pytest.raises(Conflict, match="primary a, which must restart first"):
        await node.plan(members=["b"])
    with pytest.raises(Conflict, match="b must restart before its primary"):
        await node.plan(members=["a"])


async def test_the_only_standby_under_strict_needs_consent():
    assert await Database(strict=True).plan() == "b c a>"
    assert await Database("ab").plan() == "b a>"
    node = Database("ab", strict=True)
    assert await node.plan() == "b! a>"
    with pytest.raises(Conflict, match="commits wait") as refused:
        await node.request()
    assert "downtime" in refused.value.facts


async def test_a_failed_standby_comes_first_or_has_to_be_drained():
    node = Database()
    node.report("c", health=FAILED, detail="no disk")
    assert await node.plan() == "c b a>"
    with pytest.raises(Conflict, match="c reports itself failed: no disk"):
        await node.plan(members=["b"])
    node.apply(SetDrain(request_id="", group="g", member="c"))
    assert await node.plan(members=["b"]) == "b"


async def test_a_server_that_would_not_start_again_is_not_stopped():
    node = Database()
    node.warnings["a"] = {"warnings": ["noise"], "warning_details": [{"code": "would_not_start"}]}
    with pytest.raises(Conflict, match=r"a: .*noise"):
        await node.plan()
    node.warnings["a"] = {"warnings": [WOULD_NOT_START], "warning_details": [{"code": "wal_kept"}]}
    assert await node.plan()


async def test_a_primary_that_cannot_restart_is_refused():
    node = Database()
    node.report("a", restart=None)
    with pytest.raises(Conflict, match="a cannot be restarted"):
        await node.plan(members=["b"])


async def test_cancelling_or_restoring_returns_the_member_to_service():
    node = Database()
    id = (await node.request()).appointment.id
    await node.until(RestartPhase.DRAINING)
    assert not node.eligible("b")
    assert decode_state(encode_state(node.state)) == node.state
    with pytest.raises(Conflict, match="changed meanwhile"):  # As from a former leader.
        await node.submit(AdvanceRestart(request_id="old", restart=node.group.restart))

    restored = restore_state(node.state, "c-2", 5)
    assert "restored from a backup" in restored.groups["g"].restarts[-1].outcome
    assert not restored.appointments

    node.apply(DropAppointment(request_id="", id=id, actor="bob"))
    assert node.eligible("b")
    assert node.group.restarts[-1].outcome == (
        "cancelled by bob; restarted: none; not restarted: b, c, a"
    )


async def test_a_draining_standby_takes_over_from_a_primary_that_dies():
    node = Database("ab")
    await node.request()
    await node.until(RestartPhase.DRAINING)
    node.apply(Transfer(endings=(Ending(handle=node.handle("a"), cause=Cause.WITNESSED),)))
    await eventually(lambda: node.state.owner_of("g"))
    assert node.state.owner_of("g").member == "b"

    await asyncio.sleep(0)
    node.advance(restart_runner.FAULT_MS + 1)
    await eventually(lambda: node.group.restart is None)
    assert node.group.restarts[-1].outcome == (
        "a is not live; restarted: none; not restarted: b, a; serving: b"
    )


async def test_a_scheduled_restart_waits_for_the_group_and_then_gives_up():
    node = Database()
    id = (await node.request(members=["b"], delay={"seconds": 1})).appointment.id
    node.report("c", health=FAILED)
    node.advance(1000)
    node.scheduler.start_due()
    await eventually(lambda: "c reports itself failed" in node.scheduler.waiting.get(id, ""))
    for _ in range(21):
        node.advance(30_000)
    node.scheduler.start_due()
    await eventually(lambda: not node.state.appointments)
    assert node.group.restarts[-1].outcome.startswith("nothing was restarted")


@pytest.mark.parametrize("primary", ["failed", "lost"])
async def test_a_standby_that_has_lost_its_primary_is_kept_for_the_failover(primary):
    node = Database("ab")
    await node.request()
    await node.until(RestartPhase.DRAINING)
    node.report("b", replication=Replication(state=ReplicationState.DISCONNECTED))
    if primary == "failed":
        node.report("a", health=FAILED)
    else:
        node.apply(Transfer(endings=(Ending(handle=node.handle("a"), cause=Cause.WITNESSED),)))
    await node.until(RestartPhase.WAITING)
    assert node.eligible("b")


async def test_consent_does_not_replace_a_planned_switchover_by_downtime():
    node = Database("ab")
    id = (await node.request(members=["a"], allow_downtime=True)).appointment.id
    node.report("b", replication=Replication(state=ReplicationState.STARTING))
    await eventually(lambda: node.scheduler.waiting.get(id))
    node.apply(SetDrain(request_id="", group="g", member="b"))
    await eventually(lambda: "no other member can take over" in node.scheduler.waiting[id])
    assert node.group.restart.phase == RestartPhase.WAITING


async def test_a_restart_does_not_go_on_long_after_an_outage_of_the_nodes():
    node = Database()
    await node.request()
    await node.until(RestartPhase.DRAINING)
    node.leading = False
    await eventually(lambda: not node.scheduler._running)
    for _ in range(21):
        node.advance(30_000)
    node.leading = True
    node.scheduler.start_due()
    await eventually(lambda: node.group.restart is None)
    assert node.group.restarts[-1].outcome.startswith("it was interrupted for 10 min")


async def test_pending_does_not_succeed_if_a_member_reports_a_setting_late():
    node = Database()

    def report_late(_):
        if node.group.restart:
            node.pending["c"] = [OTHER]

    node.subscribe(report_late)
    await node.request(pending=True)
    await eventually(lambda: not node.state.appointments)
    assert not node.group.restarts[-1].succeeded
    assert node.group.restarts[-1].outcome.startswith("c has a restart pending for other")
