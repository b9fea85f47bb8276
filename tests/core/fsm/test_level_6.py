"""What feature level 6 adds to the state, and that nothing of it is stored earlier."""

from coord.core.commands import RaiseLevel


def test_a_host_clock_is_stored_only_when_every_node_would_store_it(cluster):
    cluster.create()
    cluster.apply(RaiseLevel(level=5))
    early = cluster.join("a", host_clock="rtc")
    cluster.request(cluster.opening("a", host_clock="rtc", resume=early.id))
    assert early.host_clock == cluster.state.members["payments"]["a"].queued.host_clock == ""
    cluster.apply(RaiseLevel(level=6))
    session = cluster.join("b", host_clock="rtc")
    assert session.host_clock == "rtc"
    assert "host_clock" not in repr(session)  # The digest of every level contains this text.


def test_the_first_uid_stays(cluster):
    cluster.apply(RaiseLevel(level=6, cluster_uid="first"))
    cluster.apply(RaiseLevel(level=6, cluster_uid="of a later leader"))
    assert cluster.state.settings.cluster_uid == "first"
