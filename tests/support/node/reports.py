"""The checkpoints that three nodes report to each other."""

from coord.core.nodes import initial_roster
from coord.store.v1 import peer_pb2

THREE = initial_roster(["n1", "n2", "n3"])


def report(node, digests, level=3, incarnation=b"first"):
    checkpoints = [{"index": index, "digest": digest} for index, digest in digests.items()]
    return peer_pb2.NodeReport(
        node=node, checkpoints=checkpoints, feature_level=level, incarnation=incarnation
    )
