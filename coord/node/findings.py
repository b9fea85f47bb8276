"""Remembers which nodes must not take part any more: diverged, rolled back or contradicted.

Such a node marks its own data directory (`daemon.quarantine`). But it may have died before it
learned of the finding, or lose the mark in another rollback. So the findings travel in the node
reports, and every node stores them until the node concerned is replaced or removed.

A rollback also ends when the node is given its original disk.
"""

import logging
from collections.abc import Iterable, Sequence
from functools import partial

from google.protobuf.message import DecodeError

from coord.core.nodes import Roster
from coord.engine.storage.files import replace_file
from coord.interfaces import Disk
from coord.node.threads import Worker
from coord.store.v1 import peer_pb2

log = logging.getLogger("coord.node")

NAME = "findings"


def is_fatal(finding: peer_pb2.Divergence) -> bool:
    return finding.outvoted or finding.rolled_back or finding.contradicted


def find_rollback(
    before: peer_pb2.NodeReport, report: peer_pb2.NodeReport
) -> peer_pb2.Divergence | None:
    """Compares two consecutive reports of a node. It applies only entries that are on its disk, so
    it must start again with all of them."""
    restarted = report.uptime_ms < before.uptime_ms or report.applied_index < before.applied_index
    same_node = report.incarnation == before.incarnation
    if restarted and same_node and 0 < report.start_index < before.applied_index:
        return peer_pb2.Divergence(
            node=report.node,
            incarnation=report.incarnation,
            index=before.applied_index,
            rolled_back=True,
        )
    return None


class FatalFindings:
    """The fatal findings that this node knows of. Without a disk they are kept only in memory."""

    def __init__(self, disk: Disk | None = None, thread: Worker | None = None) -> None:
        # With `thread`, no update waits for the disk. A finding counts before it is stored.
        self._disk = disk
        self._thread = thread
        self._is_queued = False
        """Whether a write is queued. It will store the findings of its moment."""
        self.by_node = {finding.node: finding for finding in self._read()}
        self._stored = dict(self.by_node)

    def update(
        self,
        found: Iterable[peer_pb2.Divergence],
        reports: Sequence[peer_pb2.NodeReport],
        roster: Roster,
    ) -> None:
        """Adds the fatal ones among `found` and the reports, and drops those that have ended."""
        latest = {report.node: report for report in reports}
        reported = [finding for report in reports for finding in report.divergences]
        current: dict[str, peer_pb2.Divergence] = {}
        for finding in (*self.by_node.values(), *found, *reported):
            if is_fatal(finding) and not _has_ended(finding, latest.get(finding.node), roster):
                current.setdefault(finding.node, finding)
        self.by_node = current
        if self._disk is None or current == self._stored or self._is_queued:
            return
        if self._thread is None:
            self._write(self._disk)
        else:
            self._is_queued = True
            self._thread.call(partial(self._write, self._disk))

    def _read(self) -> Sequence[peer_pb2.Divergence]:
        if self._disk is None or NAME not in self._disk.names():
            return ()
        try:
            return peer_pb2.NodeReport.FromString(self._disk.read(NAME)).divergences
        except (OSError, DecodeError) as error:
            log.error(
                f"the file '{NAME}' cannot be read; the other nodes will report what it held",
                extra={"why": str(error)},
            )
            return ()

    def _write(self, disk: Disk) -> None:
        """After a failure, the next update tries again."""
        self._is_queued = False
        findings = self.by_node
        data = peer_pb2.NodeReport(divergences=findings.values()).SerializeToString()
        try:
            replace_file(disk, NAME, data)
        except OSError as error:
            log.error(f"the file '{NAME}' cannot be written", extra={"why": str(error)})
        else:
            self._stored = findings


def _has_ended(
    finding: peer_pb2.Divergence, report: peer_pb2.NodeReport | None, roster: Roster
) -> bool:
    """A name that is missing from `roster` proves nothing: it may be older than that node."""
    if finding.incarnation in roster.removed:
        return True
    if report is None:
        return False
    if report.incarnation != finding.incarnation:
        return True
    return finding.rolled_back and report.start_index >= finding.index
