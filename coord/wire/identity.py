"""How a call names the cluster that it is meant for."""

from collections.abc import Iterable
from typing import Final

from coord.core.identity import ClusterIdentity
from coord.core.settings import Settings
from coord.errors import CoordError, Unavailable

CLUSTER_ID_KEY: Final = "coord-cluster-id-bin"
CLUSTER_UID_KEY: Final = "coord-cluster-uid-bin"
RECEIPT_KEY: Final = "coord-receipt-bin"
FOREIGN: Final = "does not belong to the cluster"
FOREIGN_FACT: Final = "foreign_cluster"


def naming(cluster: ClusterIdentity) -> tuple[tuple[str, bytes], ...]:
    """The gRPC metadata of a call that only this cluster may serve."""
    pairs = ((CLUSTER_ID_KEY, cluster.id), (CLUSTER_UID_KEY, cluster.uid))
    return tuple((key, value.encode()) for key, value in pairs if value)


def check_named(metadata: Iterable[tuple[str, str | bytes]], own: Settings) -> bool:
    """Raises Unavailable if a call names another cluster. False: the node cannot tell, because it
    has applied too little of the log or its cluster has no UID."""
    values, confirmed = {CLUSTER_ID_KEY: own.cluster_id, CLUSTER_UID_KEY: own.cluster_uid}, True
    for key, value in metadata:
        if key in values and value != values[key].encode():
            if values[key]:
                raise foreign_error()
            confirmed = False
    return confirmed


def receipt_in(metadata: Iterable[tuple[str, str | bytes]]) -> bytes:
    """Empty if the call has none."""
    value = next((value for key, value in metadata if key == RECEIPT_KEY), b"")
    return value if isinstance(value, bytes) else b""


def foreign_error() -> Unavailable:
    """It does not say which cluster this is, because the caller is not authenticated yet."""
    return Unavailable(f"this node {FOREIGN} that the call names", **{FOREIGN_FACT: "true"})


def is_foreign_error(error: CoordError) -> bool:
    return isinstance(error, Unavailable) and FOREIGN_FACT in error.facts
