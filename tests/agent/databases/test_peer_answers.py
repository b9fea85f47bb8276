"""Which members a candidate asks for their commits, and how long it waits, in simulated time."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.lineage.rules import Acks, LineageRecord
from coord.agent.databases.lineage.tracker import OPTIONAL_PEER_S, PEER_TIMEOUT_S, LineageTracker
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import SynchronousMode
from coord.client.records import MemberStatus
from tests.support.clocks import simulated

OWN, NEWER = History.mariadb("0-1-5"), History.mariadb("0-1-6")


def tracker_of(tmp_path, members, read, mode):
    now_s = asyncio.get_running_loop().time
    nodes = Mock(client=Mock(members=AsyncMock(return_value=members)))
    settings = Mock(synchronous_mode=SynchronousMode[mode], data=tmp_path / "absent")
    clock = SimpleNamespace(member_ms=lambda: now_s() * 1000, node_ms=lambda: now_s() * 1000)
    addresses = {one.address for one in members}
    return LineageTracker(
        Mock(id="b"), nodes, clock, settings, Acks.ANY, read, addresses.__contains__
    )


async def decide(tmp_path, listed, answers, mode="ON", *, forced=False, without=()):
    """The step and the source of `b` after the loss of the primary `a`, the seconds that it took,
    and who was asked. `answers` has the delay and the history of each member that answers."""
    now_s, asked = asyncio.get_running_loop().time, []

    async def read(address):
        asked.append(address[0])
        delay_s, history = answers.get(address[0], (3600, None))
        await asyncio.sleep(delay_s)
        return history

    members = [MemberStatus(member=m, address=f"{m}:1", role="", state="lost") for m in "abcd"]
    tracker = tracker_of(tmp_path, members, read, mode)
    tracker.observe(OWN, OWN)
    record = LineageRecord(term=1, promotable=(*listed,), writer="1", position=OWN, confirmed=OWN)
    state = GroupState("db", record.promotable, record, owner_term=2, forced=forced)
    decision = await tracker.promotion(OWN, 2, state, without=without)
    step = f"{decision.action.name} {decision.source}".strip()
    return step, pytest.approx(now_s()), "".join(sorted(asked))


@pytest.mark.parametrize(
    ("listed", "answers", "step", "seconds"),
    [
        pytest.param("ab", {}, "PROMOTE", OPTIONAL_PEER_S, id="no answer is needed"),
        pytest.param("ab", {"c": (0.2, NEWER)}, "FETCH c", 0.2 + OPTIONAL_PEER_S, id="unlisted"),
        pytest.param("ab", {"c": (1, NEWER)}, "PROMOTE", OPTIONAL_PEER_S, id="unlisted and late"),
        pytest.param("abc", {"c": (2, NEWER)}, "FETCH c", 2 + OPTIONAL_PEER_S, id="listed"),
        pytest.param("abc", {}, "WAIT", PEER_TIMEOUT_S, id="nobody answers"),
        pytest.param(
            "abc",
            {"a": (0, None), "c": (2, OWN)},
            "PROMOTE",
            2 + OPTIONAL_PEER_S,
            id="the last answer is needed",
        ),
        pytest.param(
            "abc",
            {"a": (0, None), "c": (0, None)},
            "WAIT",
            OPTIONAL_PEER_S,
            id="only an unlisted one is left",
        ),
    ],
)
@simulated
async def test_only_needed_answers_are_awaited(tmp_path, listed, answers, step, seconds):
    assert await decide(tmp_path, listed, answers) == (step, seconds, "acd")


@pytest.mark.parametrize("mode", ["STRICT", "OFF"])
@simulated
async def test_unlisted_members_are_asked_only_with_on(tmp_path, mode):
    step, _, asked = await decide(tmp_path, "ab", {"c": (0, NEWER)}, mode)
    assert (step, asked) == ("PROMOTE", "a")


@simulated
async def test_even_a_forced_candidate_waits_while_two_listed_members_may_answer(tmp_path):
    step, *_ = await decide(tmp_path, "abc", {"c": (2, NEWER)}, forced=True)
    assert step == "FETCH c"


@simulated
async def test_a_groups_first_primary_waits_for_a_member_that_has_data(tmp_path):
    """The decision does not need that answer, because no commit is recorded yet."""

    async def read(_):
        await asyncio.sleep(2)
        return NEWER

    other = MemberStatus(member="c", address="c:1", role="", state="live", progress=6)
    tracker = tracker_of(tmp_path, [other], read, "ON")
    decision = await tracker.promotion(OWN, 1, GroupState("", (), owner_term=1))
    assert decision.source == "c"


@pytest.mark.parametrize(
    ("mode", "forced", "step"),
    [
        ("ON", False, "FETCH c"),
        ("STRICT", False, "FETCH c"),
        ("STRICT", True, "PROMOTE"),
        ("OFF", False, "PROMOTE"),
    ],
)
@simulated
async def test_a_failed_fetch_is_given_up_only_where_a_loss_is_accepted(
    tmp_path, mode, forced, step
):
    found, *_ = await decide(tmp_path, "abc", {"c": (0, NEWER)}, mode, forced=forced, without="c")
    assert found == step
