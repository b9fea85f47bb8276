"""Logs when this node loses or regains its majority, and its warnings of disks and receipts."""

import logging

from coord.core.warnings import ClusterCode
from coord.node.disk_warnings import disk_warnings
from coord.node.receipts import receipt_warnings
from coord.store.v1 import peer_pb2

log = logging.getLogger("coord.node")

LOST_AFTER_S = 1.0
"""A shorter time without a majority is an election."""
FIRST_AFTER_S = 5.0
"""How long a node that has just started may take to find its majority."""
BOOT_S = 120.0
"""How long after its start a node without a majority only warns: the other hosts may still be
starting."""
REPEAT_S = 60.0
"""A problem of the disk is logged again at this interval."""
URGENT = (
    ClusterCode.DISK_STALLED.name,
    ClusterCode.DISK_SPACE_CRITICAL.name,
    ClusterCode.DISK_INODES_CRITICAL.name,
)


class HealthLog:
    def __init__(self) -> None:
        self._had_majority = False
        self._started_s: float | None = None
        self._lost_s: float | None = None
        self._logged_level = logging.NOTSET
        """The level at which the present lack of a majority was logged."""
        self._logged_s: dict[str, float] = {}
        self._of_receipts: set[str] = set()

    def note_majority(self, quorum: bool, now_s: float) -> None:
        if self._started_s is None:
            self._started_s = now_s
        if quorum:
            if self._logged_level and self._lost_s is not None:
                after_ms = round((now_s - self._lost_s) * 1000)
                log.warning("regained a majority of the nodes", extra={"after_ms": after_ms})
            self._had_majority, self._lost_s, self._logged_level = True, None, logging.NOTSET
            return
        if self._lost_s is None:
            self._lost_s = now_s
        wait_s = LOST_AFTER_S if self._had_majority else FIRST_AFTER_S
        level = logging.ERROR if now_s - self._started_s >= BOOT_S else logging.WARNING
        if level > self._logged_level and now_s - self._lost_s >= wait_s:
            self._logged_level = level
            what = "lost the majority" if self._had_majority else "has found no majority"
            log.log(level, f"this node {what} of the nodes: it can neither grant nor renew leases")

    def note_receipts(self, report: peer_pb2.NodeReport) -> None:
        warnings = {one.message for one in receipt_warnings([report])}
        for text in warnings - self._of_receipts:
            log.warning(text)
        self._of_receipts = warnings

    def note_disk(self, report: peer_pb2.NodeReport, now_s: float) -> None:
        warnings = {one.code: one.message for one in disk_warnings(report)}
        if self._logged_s and not warnings:
            log.info("the disk has no problem any more")
            self._logged_s.clear()
        for code, text in warnings.items():
            if code not in self._logged_s or now_s - self._logged_s[code] >= REPEAT_S:
                self._logged_s[code] = now_s
                log.log(logging.ERROR if code in URGENT else logging.WARNING, text)
