"""Whether a PostgreSQL server holds the group's database, and how much of it."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.postgres.replication import eligibility
from coord.agent.databases.postgres.replication.eligibility import check_system_identifier
from coord.agent.databases.postgres.server.state import ServerState
from coord.agent.databases.replication.history import History
from coord.errors import Unavailable
from tools.polling import eventually


@pytest.mark.parametrize(
    ("of_group", "upgraded_from", "accepted"),
    [
        pytest.param("mine", "", True, id="the same"),
        pytest.param("", "", True, id="the first"),
        pytest.param("other", "", False, id="another"),
        pytest.param("other", "other", True, id="upgraded"),
        pytest.param("other", "earlier", False, id="upgraded from another"),
    ],
)
def test_other_data_is_accepted_only_as_a_declared_upgrade(of_group, upgraded_from, accepted):
    context = Mock()
    context.server.control().data = "mine"
    context.server.settings.upgraded_from = upgraded_from
    problem = check_system_identifier(context, GroupState(of_group, ()))
    assert not problem if accepted else "holds another database" in problem


def test_the_first_database_of_a_group_is_no_upgrade():
    """An upgrade is promoted without any further check."""
    server = Mock(settings=Mock(upgraded_from=""))
    assert not eligibility.is_approved_upgrade(server, GroupState("", ()))


STANDBY = ServerState(True, 100, 200, None, False, True, "", False, False, 0, 1, "")
REPLAYING = replace(STANDBY, received_lsn=None)
RESTORING = replace(REPLAYING, wait_event="RestoreCommand")
PRIMARY = replace(REPLAYING, in_recovery=False)


@pytest.fixture
def servers(monkeypatch):
    """Each address's state, or what a query there raises. One that is absent never answers."""
    servers = {}

    async def read(session):
        if session.address not in servers:
            await asyncio.Event().wait()
        if isinstance(state := servers[session.address], Exception):
            raise state
        return state

    monkeypatch.setattr(eligibility, "SqlSession", lambda _, address: Mock(address=address))
    monkeypatch.setattr(eligibility, "read_identifier", AsyncMock(return_value="mine"))
    monkeypatch.setattr(eligibility, "read_final_state", read)
    monkeypatch.setattr(eligibility, "read_state", read)
    return servers


@pytest.mark.parametrize(
    ("state", "record", "position"),
    [
        pytest.param(STANDBY, {}, 200, id="a standby counts with what it has received"),
        pytest.param(REPLAYING, {}, None, id="the end of its WAL is unknown"),
        pytest.param(RESTORING, {}, 100, id="it waits for the archive"),
        pytest.param(RESTORING, {"slack": 1}, None, id="it may be the only one with a commit"),
        pytest.param(PRIMARY, {"primary": "b"}, 100, id="the last primary"),
        pytest.param(PRIMARY, {}, None, id="promoted by hand"),
        pytest.param(replace(STANDBY, needs_rewind=True), {}, None, id="diverged"),
    ],
)
async def test_a_peers_position_counts_if_it_is_final_and_the_groups(
    servers, state, record, position
):
    servers["b:1"], context = state, Mock()
    context.server.control().data = "mine"
    context.lineage.addresses = {"a": "a:1", "b": "b:1"}
    stored = Mock(record=Mock(**{"slack": 0, "primary": "a"} | record))
    context.group_record.read = AsyncMock(return_value=stored)
    expected = position and History.postgres(1, position, "")
    assert await eligibility.read_peer(context, "b:1") == expected
    context.server.control().data = "other"
    assert await eligibility.read_peer(context, "b:1") == History()


async def test_only_a_standby_with_the_whole_checkpoint_record_has_the_checkpoint(servers):
    context, others = Mock(), asyncio.all_tasks()
    context.server.require_control().checkpoint = 200
    servers |= {
        "at its beginning": STANDBY,
        "promoted": replace(PRIMARY, applied_lsn=300),
        "down": Unavailable("refused"),
    }
    assert not await eligibility.any_has_checkpoint(context, servers)
    servers["beyond it"] = replace(STANDBY, received_lsn=300)
    assert await eligibility.any_has_checkpoint(context, ["silent", *servers])
    await eventually(lambda: asyncio.all_tasks() == others)
