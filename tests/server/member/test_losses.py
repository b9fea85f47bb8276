"""A member's report of a lost slot reaches the right transition, and only from that member."""

import grpc
import pytest

from coord.api.v1 import member_pb2
from coord.core.commands import Ending, Release, Transfer
from coord.core.history import EVIDENCE_FULL, with_report
from coord.core.levels import SERVING_LEVEL
from coord.core.state import Cause
from coord.wire.states import decode_state, encode_state
from tests.support.server.one_node import OneNode, join


class Node(OneNode):
    """Group "g" with the primary "a" and the standby "b"."""

    def __init__(self, level=SERVING_LEVEL):
        super().__init__()
        self.state.feature_level = level
        self.create("g", lease_ms=60_000)
        join(self, "a")
        join(self, "b")

    def loss(self, reason="it stalled", **changes):
        """From the present owner, about its present term."""
        owner, term = self.state.owner_of("g"), self.state.groups["g"].slots[0].term
        fields = {"member": owner.member, "session_id": owner.id, "slot_term": {"term": term}}
        return member_pb2.HeartbeatRequest(loss={"group": "g", "reason": reason} | fields | changes)

    def expire(self):
        handle = self.state.owner_of("g").handle
        index = self.state.renewed[handle][0]
        ending = Ending(handle=handle, cause=Cause.EXPIRED, renewed_index=index)
        self.apply(self.planner.complete(self.view(), Transfer(endings=(ending,))))

    def release(self):
        slot = self.state.groups["g"].slots[0]
        release = Release(handle=slot.owner, slot=0, term=slot.term)
        self.apply(self.planner.complete(self.view(), Transfer(releases=(release,))))

    @property
    def reasons(self):
        return [one.evidence.partition(" reports: ")[2] for one in self.state.history["g"][1:]]


async def test_a_report_after_the_session_has_ended_counts_once(serving):
    async with serving(Node()) as env:
        node = env.node
        first, second = node.loss(), node.loss("something else")
        node.expire()
        await env.members.Heartbeat(first)
        assert (
            node.state.history["g"][-1].evidence == "no heartbeat for 0 ms; a reports: it stalled"
        )
        requests = len(node.state.requests)
        await env.members.Heartbeat(second)
        assert (node.reasons, len(node.state.requests)) == (["it stalled"], requests)


async def test_a_report_before_the_loss_is_kept_for_that_term_only(serving):
    async with serving(Node()) as env:
        node = env.node
        await env.members.Heartbeat(node.loss())
        assert decode_state(encode_state(node.state)) == node.state
        for _ in range(3):
            node.release()
        assert node.reasons == ["it stalled", "", ""]


async def test_a_late_report_finds_its_term_among_several_of_one_session(serving):
    async with serving(Node()) as env:
        losses = []
        for number in range(5):
            losses.append(env.node.loss(f"loss {number}"))
            env.node.release()
        await env.members.Heartbeat(losses[2])
        assert env.node.reasons == ["", "", "loss 2", "", ""]


@pytest.mark.parametrize("late", [False, True])
async def test_a_loss_is_recorded_even_if_the_member_gets_the_slot_back_at_once(serving, late):
    async with serving(Node()) as env:
        node = env.node
        other = node.state.session_of("g", "b").handle
        node.apply(Transfer(endings=(Ending(handle=other, cause=Cause.CLOSED),)))
        loss, again = node.loss(), node.loss("something else")
        if late:
            node.release()
        await env.members.Heartbeat(loss)
        if not late:
            node.release()
        await env.members.Heartbeat(again)
        (move,) = node.state.history["g"][-1].moves
        assert (move.old, move.new, move.term) == ("a", "a", node.state.groups["g"].slots[0].term)
        node.release()
        assert node.reasons == ["it stalled"]


@pytest.mark.parametrize("ended", [False, True])
async def test_nobody_reports_for_another_member(serving, ended):
    async with serving(Node()) as env:
        node = env.node
        other = node.state.session_of("g", "b").id
        wrong = [
            node.loss(session_id=other),
            node.loss(session_id=other, member="b"),
            node.loss(session_id=b""),
            node.loss(member="nobody"),
            node.loss(group="none"),
            node.loss(slot_term={"slot": 7, "term": 1}),
        ]
        if ended:
            node.expire()
        for request in wrong:
            await env.members.Heartbeat(request)
        if not ended:
            node.expire()
        assert node.reasons == [""]


@pytest.mark.parametrize("reason", ["x" * 201, "two\nlines"])
async def test_a_reason_is_one_short_line(serving, reason):
    async with serving(Node()) as env:
        with pytest.raises(grpc.aio.AioRpcError, match="at most 200 printable"):
            await env.members.Heartbeat(env.node.loss(reason))


async def test_nothing_is_written_below_the_feature_level(serving):
    async with serving(Node(SERVING_LEVEL - 1)) as env:
        requests = len(env.node.state.requests)
        await env.members.Heartbeat(env.node.loss())
        assert len(env.node.state.requests) == requests


def test_evidence_stays_short_however_many_members_report():
    evidence = ""
    for number in range(100):
        evidence = with_report(evidence, f"m{number}", f"{number:0200}")
    assert evidence.startswith("m0 reports: ")
    assert len(evidence) < EVIDENCE_FULL + 250
