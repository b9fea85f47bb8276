"""Replication status in heartbeats is bounded, and never makes a heartbeat fail."""

from coord import Replication, ReplicationState
from coord.api.v1.member_pb2 import Beat
from coord.core.replication import DETAIL_BYTES
from coord.server.member.decode import decode_report
from coord.wire.replication import LAG_MAX, encode_replication


def test_out_of_range_fields_are_clamped_or_ignored():
    assert decode_report(Beat(replication={"state": 99})).replication is None
    beat = Beat(replication={"state": 3, "sync": -7, "lag": (1 << 64) - 1})
    assert decode_report(beat).replication == Replication(
        state=ReplicationState.STREAMING, lag=LAG_MAX
    )
    ahead = Replication(state=ReplicationState.STREAMING, lag=-5)
    assert decode_report(Beat(replication=encode_replication(ahead))).replication.lag == 0


def test_a_long_detail_keeps_its_cause_and_its_remedy():
    text = "cause\n" + "€" * 5000 + " run coord-agent reinit"
    report = decode_report(Beat(detail=text, replication={"state": 6, "detail": text}))
    for detail in (report.detail, report.replication.detail):
        assert len(detail.encode()) <= DETAIL_BYTES
        assert detail.startswith("cause €")
        assert detail.endswith("€ run coord-agent reinit")
