"""What a node that has vouched for heartbeats tells the leader when it consents to an expiry."""

from itertools import permutations

import pytest

from coord.node.vouching.reports import KeptReports
from coord.store.v1.peer_pb2 import LateBeat, Report


@pytest.mark.parametrize("sequences", list(permutations((4, 5))))
def test_it_has_the_newest_progress_of_only_the_sessions_asked_for(sequences):
    """A successor's lag is measured against the last progress that was acknowledged."""
    reports = KeptReports()
    for sequence in sequences:
        for handle in (1, 2):
            report = Report(sequence=sequence, progress=100 * sequence + handle)
            reports.keep(LateBeat(handle=handle, sequence=sequence, report=report))
    message = reports.latest([2, 3])
    assert [(one.handle, one.report.progress) for one in message.reports] == [(2, 502)]
    assert message.kept
    assert not message.handles, "they renew no lease"
