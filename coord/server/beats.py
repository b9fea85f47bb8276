"""What a heartbeat says beside "I live"."""

from collections.abc import Sequence
from typing import Final

from coord.api.v1 import member_pb2, types_pb2
from coord.core.ids import SlotIndex, Term
from coord.core.replication import shorten
from coord.core.succession import UNHEARD, Report
from coord.wire.replication import decode_replication

HEALTH: Final = {types_pb2.HEALTH_DEGRADED: 1, types_pb2.HEALTH_FAILED: 2}


def report_of(beat: member_pb2.Beat) -> Report:
    """Most members say nothing but that they live: those share one report."""
    has_progress = beat.HasField("progress")
    health = HEALTH.get(beat.health, 0)
    if not (health or has_progress or beat.detail or beat.HasField("replication")):
        return UNHEARD
    return Report(
        health=health,
        detail=shorten(beat.detail),
        progress=beat.progress if has_progress else -1,
        replication=decode_replication(beat.replication),
    )


def taken_of(beat: member_pb2.Beat) -> Sequence[tuple[SlotIndex, Term]]:
    return [(SlotIndex(taken.slot), Term(taken.term)) for taken in beat.taken] if beat.taken else ()
