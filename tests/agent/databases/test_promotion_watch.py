"""When a successor gives way, and to whom."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from coord.agent.databases.promotion_watch import Activity, PromotionWatch
from coord.api.v1.types_pb2 import Member
from coord.errors import Unavailable


class Group:
    def __init__(self, needs_all_data=False, **other):
        self.now, self.disk_stalled, self.record = 0, False, AsyncMock()
        self.record.read.return_value = SimpleNamespace(promotable=("a", "b", "c"))
        self.record.members.return_value = [
            Member(id="b", state="live", slots=[0], progress=9),
            Member(**{"id": "c", "state": "live", "progress": 9, **other}),
        ]
        clock = SimpleNamespace(node_ms=lambda: self.now)
        self.watch = PromotionWatch(
            self.record, clock, lambda: self.disk_stalled, needs_all_data=needs_all_data
        )

    async def gives_way_after(self, seconds=100, activity=Activity.REPLAY_WAITED):
        for second in range(1, seconds + 1):
            self.now += 1000
            await self.watch.observe(activity)
            if self.watch.problem:
                return second
        return None


@pytest.mark.parametrize(
    ("activity", "seconds"),
    [(Activity.REPLAY_WAITED, 10), (Activity.NONE, 30), (Activity.WORKED, None)],
)
async def test_the_limit_depends_on_what_the_server_does(activity, seconds):
    assert await Group().gives_way_after(1000, activity) == seconds


@pytest.mark.parametrize(
    "other",
    [
        {"id": "unlisted"},
        {"state": "lost"},
        {"health": "HEALTH_FAILED"},
        {"nofailover": True},
        {"ineligible": "lag 995 > 10"},
        {"replication": {"lag_ms": 12_000}},
        {"warning_details": [{"code": "volume_stalled"}]},
        {"warning_details": [{"code": "agent_login_fails"}]},
        {"progress": 8, "needs_all_data": True},
    ],
    ids=str,
)
async def test_it_stays_if_the_other_member_could_do_no_better(other):
    assert await Group(**other).gives_way_after() is None


async def test_a_member_that_is_behind_gets_its_turn_in_the_end():
    assert await Group(replication={"lag_ms": 12_000}).gives_way_after(400) == 300


async def test_the_time_of_a_stalled_disk_or_of_an_outage_does_not_count():
    group = Group()
    group.disk_stalled = True
    assert await group.gives_way_after() is None
    assert group.watch.stalled_ms == 0
    group.disk_stalled, group.record.read.side_effect = False, Unavailable("no node answers")
    assert await group.gives_way_after() is None
    group.record.read.side_effect = None
    assert await group.gives_way_after() == 10


async def test_progress_ends_the_failure_which_is_not_repeated_soon():
    group = Group()
    assert await group.gives_way_after()
    await group.watch.observe(Activity.WORKED)
    assert await group.gives_way_after(400) == 300


async def test_it_stays_if_the_nodes_could_choose_a_member_that_lacks_commits():
    group = Group(needs_all_data=True)
    group.record.members.return_value.append(other := Member(id="a", state="live", progress=8))
    assert await group.gives_way_after() is None
    other.state = "lost"
    assert await group.gives_way_after() == 1
