"""Describes the problems of a node's disk, in the same words for the log and for status."""

from collections.abc import Iterator, Sequence

from coord.core.warnings import ClusterCode, StatusWarning
from coord.engine.interface import STALLED_MS, DiskGrade
from coord.engine.settings import FREE_BYTES_MIN, FREE_INODES_MIN, RECOVERED_FACTOR
from coord.store.v1 import peer_pb2

FREE_BYTES_WARNING = 1 << 30
FREE_INODES_WARNING = 1000

_LOW = (
    "it leads only if no node is better, and then refuses new groups, settings and scheduled "
    "operations. It stops when its journal cannot grow"
)


def describe_awaited(disks: Sequence[str]) -> str:
    """Why nothing is committed, from `EngineStatus.awaited_disks`. Empty if there are none."""
    noun = "disk" if len(disks) == 1 else "disks"
    return f"the cluster is waiting for the {noun} of {', '.join(disks)}" if disks else ""


def disk_warnings(report: peer_pb2.NodeReport) -> Iterator[StatusWarning]:
    node = f"node {report.node}"
    if report.sync_running_ms >= STALLED_MS:
        yield ClusterCode.DISK_STALLED(
            f"{node} has waited {report.sync_running_ms // 1000} s for a sync of its disk",
            ", and stores nothing until that ends; check the disk, or stop the node",
        )
    elif report.disk_grade in (DiskGrade.RECENTLY_SLOW, DiskGrade.SLOW):
        yield ClusterCode.DISK_SLOW(
            f"{node} has had slow disk syncs in the last 30 s",
            ", and leads only if no node is better; check its disk, and whether it has enough CPU",
        )
    margin = RECOVERED_FACTOR if report.disk_grade == DiskGrade.LOW else 1
    # Every node that has measured its free space also states its version.
    if report.free_bytes < FREE_BYTES_WARNING and (report.free_bytes or report.version):
        text = f"{node} has {report.free_bytes >> 20} MiB of disk left"
        if report.free_bytes < FREE_BYTES_MIN * margin:
            yield ClusterCode.DISK_SPACE_CRITICAL(text, f": {_LOW}; free some space now")
        else:
            remedy = f"; free some space before it reaches {FREE_BYTES_MIN >> 20} MiB"
            yield ClusterCode.DISK_SPACE_LOW(text, remedy)
    if report.HasField("free_inodes") and report.free_inodes < FREE_INODES_WARNING:
        text = f"{node} has {report.free_inodes} inodes left on its disk"
        if report.free_inodes < FREE_INODES_MIN * margin:
            yield ClusterCode.DISK_INODES_CRITICAL(text, f": {_LOW}; delete some files now")
        else:
            yield ClusterCode.DISK_INODES_LOW(text, "; delete some files")
    if problem := report.snapshot_problem:
        yield ClusterCode.SNAPSHOT_FAILS(f"the journal of {node} keeps growing", f": {problem}")
