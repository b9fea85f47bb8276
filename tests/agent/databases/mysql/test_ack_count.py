"""How many standbys a MySQL commit waits for."""

import pytest

from coord.agent.databases.mysql.server.state import ReplicaStatus, ServerState
from coord.agent.databases.mysql.synchronous.ack_count import AckCount
from coord.agent.databases.mysql.synchronous.promotable import STALL_MS
from coord.agent.databases.replication.history import History

NEW, OLD = History.mariadb("0-1-9"), History.mariadb("0-1-5")
PRIMARY = ServerState(history=NEW)


def standby(history=NEW, source="a", running="Yes", ack_active=True):
    row = {"Source_Host": source, "Source_Port": 1, "Replica_IO_Running": running}
    return ServerState(history=history, replica=ReplicaStatus(row), ack_active=ack_active)


@pytest.mark.parametrize(("count", "listed", "value"), [(2, "bcd", 2), (3, "bc", 2), (2, "", 1)])
def test_commits_wait_for_no_more_standbys_than_there_are_but_for_one(count, listed, value):
    assert AckCount(count, "a:1", listed, 0).value == value


@pytest.mark.parametrize(
    "lost",
    [None, standby(OLD), standby(source="x"), standby(running="No"), standby(ack_active=False)],
)
def test_commits_stop_waiting_for_a_lost_standby_until_it_is_back(lost):
    acks, values = AckCount(2, "a:1", "bc", 0), []
    for now, state in (
        (0, lost),
        (STALL_MS, lost),
        (STALL_MS + 1, lost),
        (9 * STALL_MS, standby()),
    ):
        acks.update(now, PRIMARY, {"c": state, "b": standby()})
        values.append(acks.value)
    assert values == [2, 2, 1, 2]


def test_commits_stop_waiting_at_once_for_a_standby_that_is_about_to_restart():
    acks = AckCount(2, "a:1", "bc", 0)
    acks.update(0, PRIMARY, {"b": standby(), "c": standby()}, leaving="c")
    assert acks.value == 1


@pytest.mark.parametrize(("acknowledged", "value"), [((1, 2, 3), 2), ((1, 1, 1), 1)])
def test_commits_wait_for_one_standby_if_acknowledgements_are_lost(acknowledged, value):
    acks = AckCount(2, "a:1", "bc", 0)
    for step, count in enumerate(acknowledged):
        primary = ServerState(history=NEW, waiting=1, acknowledged=count)
        acks.update(step * STALL_MS, primary, {"b": standby(), "c": standby()})
    assert acks.value == value
