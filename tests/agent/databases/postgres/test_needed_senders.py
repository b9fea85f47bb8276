"""Which silent standbys a primary's shutdown may leave without its last WAL."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.postgres.replication import eligibility, primary
from coord.agent.databases.settings import SynchronousMode
from coord.errors import OutcomeUnknown

SENDERS = {"b": 11, "c": 12, "backup": 13}


class Shutdown:
    """Of the primary `a`. Its promotable standby `b` and a backup are silent; `c` is healthy."""

    def __init__(self, monkeypatch):
        fit = {"nofailover": False, "drained": False, "switchover_target": False}
        self.members = {
            name: SimpleNamespace(member=name, address=name, state="live", health="healthy", **fit)
            for name in "abcd"
        }
        self.complete = set("abcd")
        """The servers that would say that they have the shutdown checkpoint."""
        self.refresh = AsyncMock()
        context = Mock(identity=Mock(id="a"), lineage=Mock(refresh=self.refresh))
        context.server.settings = Mock(synchronous_mode=SynchronousMode.ON, synchronous_count=0)
        context.group_record.client.members = AsyncMock(return_value=self.members.values())
        slots = {primary.slot_of(name): Mock(pid=pid) for name, pid in SENDERS.items()}
        has_checkpoint = AsyncMock(side_effect=lambda _, asked: bool(self.complete & set(asked)))
        monkeypatch.setattr(primary.slots, "read_slots", AsyncMock(return_value=slots))
        monkeypatch.setattr(eligibility, "any_has_checkpoint", has_checkpoint)
        self.monitor = primary.PrimaryMonitor(context, Mock())
        self.monitor._sync.promotable = ("a", "c", "b")

    async def waits_for(self, *, demoted=True):
        await self.monitor.note_senders()
        if demoted:
            self.monitor.expect_shutdown()
        needed = await self.monitor.needed_senders({SENDERS["b"], SENDERS["backup"]})
        return [name for name, pid in SENDERS.items() if pid in needed]


@pytest.fixture
def shutdown(monkeypatch):
    return Shutdown(monkeypatch)


async def test_a_silent_standby_is_left_behind_only_once_it_is_off_the_list(shutdown):
    shutdown.refresh.side_effect = [OutcomeUnknown("no answer"), None]
    assert await shutdown.waits_for() == ["b"]
    assert await shutdown.waits_for() == []
    shutdown.refresh.assert_called_with(promotable=("a", "c"), slack=0)


@pytest.mark.parametrize("slack", [0, 1], ids=["all", "quorum"])
async def test_the_last_standby_is_awaited_if_it_falls_silent_too(shutdown, slack):
    shutdown.monitor._sync.slack = slack
    shutdown.complete.remove("b")
    assert await shutdown.waits_for() == []
    assert await shutdown.monitor.needed_senders({SENDERS["c"]}) == {SENDERS["c"]}
    assert shutdown.refresh.call_count == (not slack), "a quorum's successor fetches what it lacks"


async def test_it_is_still_awaited_if_the_nodes_do_not_answer(shutdown, monkeypatch):
    async def hang(**_):
        await asyncio.Event().wait()

    monkeypatch.setattr(primary, "RELEASE_S", 0.01)
    shutdown.refresh.side_effect = hang
    assert await shutdown.waits_for() == ["b"]


async def test_a_restart_leaves_the_list_alone(shutdown):
    assert await shutdown.waits_for(demoted=False) == ["b"]
    shutdown.refresh.assert_not_called()


async def test_it_is_awaited_while_no_other_promotable_standby_has_the_checkpoint(shutdown):
    shutdown.complete.remove("c")
    assert await shutdown.waits_for() == ["b"]
    shutdown.refresh.assert_not_called()


@pytest.mark.parametrize(
    ("member", "field", "value"),
    [
        ("b", "switchover_target", True),
        ("c", "state", "lost"),
        ("c", "health", "failed"),
        ("c", "drained", True),
        ("c", "nofailover", True),
    ],
)
async def test_it_is_awaited_if_it_may_have_to_take_over(shutdown, member, field, value):
    setattr(shutdown.members[member], field, value)
    assert await shutdown.waits_for() == ["b"]
    shutdown.refresh.assert_not_called()
