"""The lineage record, from the agent's tracker through a node and back."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import grpc
import pytest

from coord.agent.databases.lineage.group_record import GroupRecord, nearby, nosync, outline
from coord.agent.databases.lineage.rules import Acks, PromotionStep
from coord.agent.databases.lineage.tracker import DEMOTED_MS, REFRESH_MS, LineageTracker
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import SynchronousMode
from coord.api.v1 import admin_pb2, member_pb2, types_pb2
from coord.client.records import MemberStatus
from coord.core.commands import Ending, RaiseLevel, Transfer
from coord.core.fsm.restore import restore_state
from coord.core.planning.ranking import FAILED, Report
from coord.core.replication import Replication, ReplicationState, SyncMode
from coord.core.state import Cause, FailoverMode, Pause
from coord.errors import Conflict, InvalidArgument, OutcomeUnknown
from coord.system import SystemClock
from coord.wire.diagnostics import SYNCHRONOUS
from tests.support.server.members import join, refusal

BOTH = ("a", "b")
gtid = History.mariadb


class Group:
    """Members a (the owner) and b. A server that is not in `servers` never answers."""

    def __init__(self, env, directory):
        self.env, self.directory, self.servers = env, directory, {}
        self.reads = self.silent_reads = 0

    async def start(self, names=BOTH):
        self.env.node.apply(RaiseLevel(level=3))
        self.env.node.create("g")
        self.members = []
        for name in names:
            self.members += await join(self.env, "g", name, address=f"{name}:1", capacity=1)
        self.primary = self.tracker("a")
        await self.primary.open(0, self.term, "db", gtid("0-1-5"), promotable=names, writer="1")
        return self

    @property
    def stored(self):
        return self.env.node.state.groups["g"]

    @property
    def term(self):
        return self.stored.slots[0].term

    def tracker(self, member, mode=SynchronousMode.STRICT, confirms=lambda _: False):
        """As after a reboot."""
        endpoints = [f"127.0.0.1:{self.env.server.port}"]
        identity = SimpleNamespace(
            group="g", id=member, endpoints=endpoints, tls=None, token="", discover=False
        )
        settings = SimpleNamespace(
            synchronous_mode=mode,
            data=self.directory / "absent",
            bootstrap_command=(),
        )
        self.client = GroupRecord(identity, SystemClock())
        now = self.env.node.clock.member_ms
        # Time passes for a tracker that waits for a server.
        clock = SimpleNamespace(member_ms=now, node_ms=lambda: now() + self.reads * DEMOTED_MS // 2)
        return LineageTracker(identity, self.client, clock, settings, Acks.ANY, self.read, confirms)

    async def read(self, address):
        await asyncio.sleep(0)
        self.reads += 1
        return self.servers.get(address[0]) if self.reads > self.silent_reads else None


async def test_refreshes_are_throttled_and_keep_no_request_ids(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        before, requests = group.stored, len(env.node.state.requests)
        await group.primary.refresh(gtid("0-1-9"), gtid("0-1-8"))
        assert group.stored == before
        env.node.pass_ms(REFRESH_MS)
        await group.primary.refresh(gtid("0-1-7"))
        record = (await group.client.read()).record
        assert (str(record.position), str(record.confirmed)) == ("0-1-9", "0-1-8")
        assert record.promotable == (await group.client.read()).promotable == ("a", "b")
        assert len(env.node.state.requests) == requests


async def test_a_primary_knows_when_the_nodes_lack_its_last_position(serving, tmp_path):
    """It must not rest until they have it."""
    async with serving() as env:
        primary = (await Group(env, tmp_path).start()).primary
        assert primary.is_recorded
        await primary.refresh(gtid("0-1-9"))
        assert not primary.is_recorded
        env.node.pass_ms(REFRESH_MS)
        await primary.refresh()
        assert primary.is_recorded


async def test_an_unchanged_record_is_not_written_again(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        before = group.stored
        env.node.pass_ms(REFRESH_MS)
        await group.primary.refresh(gtid("0-1-5"), promotable=BOTH)
        assert group.stored == before


async def test_the_owner_is_asked_for_once_in_each_term(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        record = group.client
        asked = record.client.primary = AsyncMock(wraps=record.client.primary)

        async def owner():
            found = await record.owner(await record.read())
            return found and (found.address, found.term)

        assert [await owner(), await owner()] == [("a:1", group.term)] * 2
        assert asked.call_count == 1
        ending = Ending(handle=group.stored.slots[0].owner, cause=Cause.CLOSED)
        env.node.apply(Transfer(endings=(ending,)))
        assert await owner() == ("b:1", 2)


@pytest.mark.parametrize("header", [{"cluster_uid": "other"}, {"raft_term": 2}])
async def test_the_owner_is_asked_for_again_if_the_term_may_have_recurred(
    serving, tmp_path, header
):
    async with serving() as env:
        record = (await Group(env, tmp_path).start()).client
        assert (await record.owner(await record.read())).member == "a"
        response = await record._send(member_pb2.HeirsRequest(group="g"), False)
        response.header.MergeFrom(types_pb2.ResponseHeader(**header))
        record.client.primary = AsyncMock(return_value=None)
        assert await record.owner(record._record_from_proto(response)) is None


async def test_a_list_with_an_unknown_outcome_is_repeated_as_one_request(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        client = group.client
        send, requests = client._send, len(env.node.state.requests)

        async def lose_answer(request, in_doubt):
            await send(request, in_doubt)
            raise OutcomeUnknown("no answer")

        async def refuse(*_, **__):
            raise InvalidArgument("this says nothing about the first attempt")

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(client, "_send", lose_answer)
            with pytest.raises(OutcomeUnknown):
                await client.set_promotable(0, group.term, "db", ("a",))
            patch.undo()
            patch.setattr(client._nodes, "call", refuse)
            with pytest.raises(OutcomeUnknown):
                await client.set_promotable(0, group.term, "db", ("a",))
        await client.set_promotable(0, group.term, "db", ("a",))
        assert (group.stored.heirs, len(env.node.state.requests)) == (("a",), requests + 1)


async def test_the_refusal_of_a_term_settles_a_list_with_an_unknown_outcome(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        update = 0, group.term + 1, "db", ("a",)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(group.client, "_send", AsyncMock(side_effect=OutcomeUnknown("no answer")))
            with pytest.raises(OutcomeUnknown):
                await group.client.set_promotable(*update)
        with pytest.raises(Conflict):
            await group.client.set_promotable(*update)


@pytest.mark.parametrize(("forced", "settled"), [(False, ("1",)), (True, ())])
async def test_after_a_forced_failover_the_former_primarys_commits_are_not_expendable(
    serving, tmp_path, forced, settled
):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        slot = replace(group.stored.slots[0], forced=forced)
        env.node.state.groups["g"] = replace(group.stored, slots=(slot,))
        await group.tracker("a").open(
            0, group.term, "db", gtid("0-1-9"), promotable=BOTH, writer="2"
        )
        assert (await group.client.read()).record.settled == settled


async def test_a_primary_whose_server_restarts_needs_no_answer_from_its_standby(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        decision = await group.primary.promotion(gtid("0-1-5"), group.term)
        assert decision.action is PromotionStep.PROMOTE


async def test_a_late_write_cannot_move_the_record_back(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        await group.tracker("a").open(
            0, group.term, "db", gtid("0-1-9"), promotable=BOTH, writer="1"
        )
        before = group.stored
        with pytest.raises(Conflict, match="newer lineage"):
            await group.primary.refresh(promotable=("a",))
        assert group.stored == before


async def test_a_list_without_lineage_and_a_restore_clear_the_record(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        assert group.stored.lineage
        assert restore_state(env.node.state, "other", 1).groups["g"].lineage is None
        await group.client.set_promotable(0, group.term, "db", ())
        assert group.stored.lineage is None


async def test_the_identifier_changes_only_if_the_old_one_is_named(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        for wrong in ("", "other"):
            with pytest.raises(Conflict):
                await group.primary.open(
                    0, group.term, "new", gtid("0-1-1"), promotable=BOTH, replaces=wrong
                )
        await group.primary.open(
            0, group.term, "new", gtid("0-1-1"), promotable=BOTH, replaces="db"
        )
        left = await group.client.read()
        assert (left.data, str(left.record.confirmed)) == ("new", "0-1-1")


async def test_an_operator_can_overrule_an_owner_that_waits(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        tracker, stale = group.tracker("a"), gtid("0-1-2")
        assert (await tracker.promotion(stale, group.term)).action is PromotionStep.WAIT
        failover = admin_pb2.FailoverRequest(group="g", to="a")
        assert "already the primary of 'g'" in (await refusal(env.admin.Failover(failover)))[1]
        env.node.member_reports.update(
            dict.fromkeys(env.node.state.sessions, Report(health=FAILED))
        )
        await env.admin.Failover(failover)
        assert (await tracker.promotion(stale, group.term)).action is PromotionStep.PROMOTE
        await tracker.open(0, group.term, "db", stale, promotable=BOTH, writer="1")
        # The override ends once the copy that it was meant for has been recorded.
        assert (await tracker.promotion(gtid("0-1-1"), group.term)).action is PromotionStep.WAIT


async def test_a_standby_is_trusted_only_after_it_has_caught_up(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="b"))
        tracker = group.tracker("b")
        tracker.observe(gtid("0-1-5"), gtid("0-1-8"))
        assert "a may have newer commits" in await tracker.why_not_promotable(gtid("0-1-5"))
        tracker.observe(gtid("0-1-8"), gtid("0-1-9"))
        assert await tracker.why_not_promotable(gtid("0-1-8")) == ""
        group.servers["a"] = gtid("0-1-9")
        assert (await tracker.promotion(gtid("0-1-8"), group.term)).source == "a"


@pytest.mark.parametrize("replaced", [False, True])
async def test_a_standby_that_caught_up_just_before_the_failure_is_trusted(
    serving, tmp_path, replaced
):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="b"))
        tracker = group.tracker("b")
        tracker.observe(gtid("0-1-5"), gtid("0-1-8"))
        if replaced:
            tracker.reset()
        decision = await tracker.promotion(gtid("0-1-9"), group.term)
        assert decision.action is (PromotionStep.WAIT if replaced else PromotionStep.PROMOTE)


@pytest.mark.parametrize(
    ("situation", "reads", "step"),
    [("restart", 3, "PROMOTE"), ("failure", 4, "WAIT"), ("left", 2, "WAIT"), ("reboot", 2, "WAIT")],
)
async def test_a_successor_waits_for_the_server_of_the_old_primary_while_its_agent_runs(
    serving, tmp_path, situation, reads, step
):
    """In "reboot", b has rebooted and c could take over. Otherwise c is down."""
    async with serving() as env:
        group = await Group(env, tmp_path).start(names=("a", "b", "c"))
        old, own = env.node.state.owner_of("g").handle, gtid("0-1-5")
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="b"))
        tracker = group.tracker("b")
        if situation == "reboot":
            group.servers["c"] = own
        else:
            tracker.observe(own, own)
        if situation == "left":
            env.node.apply(Transfer(endings=(Ending(handle=old, cause=Cause.CLOSED),)))
        if situation in ("restart", "left"):
            group.servers["a"], group.silent_reads = own, 2
        decision = await tracker.promotion(own, group.term)
        assert (decision.action.name, group.reads) == (step, reads)


async def test_an_answer_counts_until_another_primary_opens(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="b"))
        tracker, own = group.tracker("b"), gtid("0-1-5")
        assert tracker.unchecked
        group.servers["a"] = own
        assert await tracker.why_not_promotable(own) == tracker.unchecked == ""
        del group.servers["a"]
        assert (await tracker.promotion(own, group.term)).action is PromotionStep.PROMOTE
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="a"))
        await group.primary.open(0, group.term, "db", own, promotable=BOTH, writer="1")
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="b"))
        assert (await tracker.promotion(own, group.term)).action is PromotionStep.WAIT


@pytest.mark.parametrize(
    ("unlisted", "confirms", "step"),
    [
        ("0-1-6", True, "FETCH"),
        ("0-1-6", False, "PROMOTE"),
        ("0-1-6,1-3-1", True, "PROMOTE"),
        (None, True, "PROMOTE"),
    ],
)
async def test_with_on_an_unlisted_standby_is_asked_but_not_awaited(
    serving, tmp_path, unlisted, confirms, step
):
    async with serving() as env:
        group = await Group(env, tmp_path).start(names=("a", "b", "c"))
        await group.primary.refresh(promotable=BOTH)
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="b"))
        tracker, own = group.tracker("b", SynchronousMode.ON, lambda _: confirms), gtid("0-1-5")
        tracker.observe(own, own)
        if unlisted:
            group.servers["c"] = gtid(unlisted)
        assert (await tracker.promotion(own, group.term)).action.name == step
        assert bool(tracker.peers["c"]) == (step == "FETCH")


async def test_with_on_a_failed_fetch_does_not_excuse_the_member(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="g", to="b"))
        tracker, own = group.tracker("b", SynchronousMode.ON), gtid("0-1-5")
        tracker.observe(own, own)
        group.servers["a"] = gtid("0-1-6")
        assert (await tracker.promotion(own, group.term, without=["a"])).source == "a"


def test_only_a_current_report_changes_whether_a_standby_is_nosync():
    streaming = Replication(state=ReplicationState.STREAMING, sync=SyncMode.SYNC)
    reports = {
        "nosync": streaming,
        "ordinary": replace(streaming, can_sync=True),
        "outdated": replace(streaming, sync=SyncMode.UNKNOWN),
        "reconnecting": replace(streaming, state=ReplicationState.CATCHING_UP),
        "silent": None,
    }
    members = [SimpleNamespace(member=name, replication=one) for name, one in reports.items()]
    assert nosync(members, set()) == {"nosync"}
    assert nosync(members, {*reports, "removed"}) == reports.keys() - {"ordinary"}


@pytest.mark.parametrize(("own", "found"), [("east", {"b", "d"}), ("", set())])
def test_a_standby_without_a_region_may_be_in_the_primarys(own, found):
    regions = {"a": own, "b": "east ", "c": "west", "d": ""}
    members = [SimpleNamespace(member=name, region=one) for name, one in regions.items()]
    assert nearby(members, "a") == found


def test_a_member_changes_with_its_state_but_not_with_its_lag():
    replication = Replication(state=ReplicationState.STREAMING)
    one = MemberStatus(member="b", role="standby", state="live", replication=replication)
    behind = replace(one, progress=9, replication=replace(replication, lag=5, lag_ms=5))
    assert outline([one]) == outline([behind]) != outline([])
    for fields in ({"state": "lost"}, {"unfit": "it lags"}, {"replication": None}):
        assert outline([one]) != outline([replace(one, **fields)])
    assert outline([one]) != outline(
        [replace(one, replication=replace(replication, can_sync=True))]
    )


async def test_a_standby_learns_the_synchronous_mode_that_its_primary_reports(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start(names=("a", "b", "c"))
        members = await group.client.members()
        for member, mode in zip(members, ("strict", "off"), strict=False):
            member.settings[SYNCHRONOUS] = mode
        group.client.members = AsyncMock(return_value=members)
        modes = [await group.client.synchronous_of(name) for name in "abcd"]
        assert modes == ["strict", "off", "", ""]


async def test_an_oversized_record_is_refused(serving):
    async with serving() as env:
        request = member_pb2.HeirsRequest(group="g", lineage={"position": "x" * 300_000})
        code, _ = await refusal(env.members.Heirs(request))
        assert code == grpc.StatusCode.INVALID_ARGUMENT


async def test_a_member_learns_whether_the_nodes_would_fail_over(serving, tmp_path):
    async with serving() as env:
        group = await Group(env, tmp_path).start()
        automatic = group.stored
        for stored, is_blocked in (
            (replace(automatic, spec=replace(automatic.spec, failover=FailoverMode.MANUAL)), True),
            (replace(automatic, pause=Pause()), True),
            (automatic, False),
        ):
            env.node.state.groups["g"] = stored
            assert (await group.client.read()).failover_blocked is is_blocked
