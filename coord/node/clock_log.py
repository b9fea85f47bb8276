"""Logs when a node's wall clock begins or ceases to differ from the cluster's time."""

import logging

from coord.core.cluster_time import TOLERANCE_MS
from coord.node.cluster_clock import clock_offset_ms
from coord.store.v1 import peer_pb2

log = logging.getLogger("coord.node")


class ClockLog:
    def __init__(self) -> None:
        self._differing: set[str] = set()

    def add(self, node: str, report: peer_pb2.NodeReport) -> None:
        offset_ms = clock_offset_ms(report)
        differs = abs(offset_ms) > TOLERANCE_MS
        if differs == (node in self._differing):
            return
        self._differing ^= {node}
        fields = {"peer": node, "offset_ms": offset_ms}
        if differs:
            log.warning("a node's wall clock differs from the cluster's time", extra=fields)
        else:
            log.info("a node's wall clock agrees with the cluster's time again", extra=fields)
