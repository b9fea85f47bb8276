"""When a standby's copy is known not to be an old snapshot."""

from unittest.mock import Mock

from coord.agent.databases.lineage import continuity
from coord.agent.databases.lineage.rules import Acks
from coord.agent.databases.lineage.tracker import LineageTracker
from coord.agent.databases.replication.history import History
from coord.agent.databases.storage.flags import Flag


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


def test_the_marker_is_written_again_after_it_was_cleared(tmp_path):
    marker = continuity.Marker(tmp_path)
    for _ in range(2):
        marker.mark()
        marker.wait()
        assert (tmp_path / Flag.VERIFIED).exists()
        marker.clear()
        assert not (tmp_path / Flag.VERIFIED).exists()
