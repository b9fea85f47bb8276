"""When a node counts as behind the others, or as isolated."""

import pytest

from coord.node.apply_monitor import CHECK_MS, ApplyMonitor, PeerProgress


def after(ms, peers, *, applied=lambda at: 10, sync_ms=0):
    progress = ApplyMonitor()
    for at in range(0, ms, CHECK_MS):
        progress.check(applied(at), peers(at), peers_needed=1, sync_ms=sync_ms)
    return progress.behind, progress.isolated


def ahead(at):
    return [PeerProgress(1000 + at, at % 1000, True)]


@pytest.mark.parametrize(("ms", "behind"), [(900, False), (1300, True), (9000, True)])
def test_a_node_is_behind_after_a_second(ms, behind):
    assert after(ms, ahead) == (behind, False)


def test_a_node_that_is_catching_up_or_steadily_slow_is_not_behind():
    assert after(9000, ahead, applied=lambda at: at // 500) == (False, False)
    assert after(3000, ahead, sync_ms=1500) == (False, False)


def test_nodes_that_all_make_no_progress_keep_their_clients():
    assert after(9000, lambda at: [PeerProgress(10, at % 1000, True)]) == (False, False)


@pytest.mark.parametrize(("ms", "isolated"), [(1900, False), (2500, True)])
def test_the_last_report_of_a_failed_leader_shows_no_progress(ms, isolated):
    assert after(ms, lambda at: [PeerProgress(11, at, True)]) == (False, isolated)
