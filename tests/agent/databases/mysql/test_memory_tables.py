"""Which stopped standby is cloned because of a MEMORY table."""

from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.mysql.replication.memory_tables import table_to_clone

RUNNING = Mock(apply_error="")


def stopped(table):
    error = f"Could not execute Update_rows_v1 event on table {table}; Can't find record"
    return Mock(row={"Last_SQL_Errno": 1032}, apply_error=error)


@pytest.mark.parametrize(
    ("table", "peer", "its_replica", "expected"),
    [
        pytest.param("shop.m", "a", RUNNING, "shop.m", id="the other standby runs"),
        pytest.param("shop.more", "a", RUNNING, "", id="an InnoDB table has diverged"),
        pytest.param("shop.m", "a", stopped("shop.m"), "", id="the other goes first"),
        pytest.param("shop.m", "c", stopped("shop.m"), "shop.m", id="this one goes first"),
        pytest.param("shop.m", "c", None, "", id="the other is down"),
    ],
)
async def test_one_standby_at_a_time_is_cloned(table, peer, its_replica, expected):
    context = AsyncMock(member="b", settings=Mock(clone_command=()))
    context.server.query.return_value = [{"db": "shop", "name": "m"}]
    context.group_record.client.members.return_value = [Mock(role="standby", member=peer)]
    context.try_read.return_value = its_replica and Mock(replica=its_replica)
    assert await table_to_clone(context, stopped(table)) == expected
