"""When a standby's copy is known not to be an old snapshot."""

from unittest.mock import Mock

from coord.agent.databases.lineage.rules import Acks
from coord.agent.databases.lineage.tracker import LineageTracker
from coord.agent.databases.replication.history import History


def test_a_copy_is_verified_from_reaching_an_earlier_position_of_a_primary_until_a_reset(tmp_path):
    tracker = LineageTracker(
        Mock(id="b"), Mock(), Mock(), Mock(data=tmp_path), Acks.ANY, None, None
    )
    tracker.marker = Mock()

    def observe(own, primary):
        tracker.observe(History.mariadb(own), History.mariadb(primary))
        return tracker.verified

    assert not observe("0-1-4", "0-1-5")
    assert observe("0-1-5", "0-1-9"), "under load it never has the primary's present position"
    assert observe("0-1-5", "0-2-6,1-2-1"), "it is behind a new primary, but no older for that"
    assert observe("0-1-5", "0-1-4,1-2-1"), "nor if that lacks the position which it had reached"
    tracker.reset()
    assert not observe("0-1-5", "0-1-9")
