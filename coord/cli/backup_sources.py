"""Where `coordctl backup save` gets the state: a majority, a single node, or a data directory."""

from hashlib import sha256
from pathlib import Path

from coord.api.v1 import admin_pb2
from coord.cli.rpc.client import ClusterClient
from coord.errors import Conflict, CoordError, Unavailable, cause_text
from coord.wire.backups import Backup
from coord.wire.states import encode_state

FROM_DISK = "on a stopped node: coordctl backup save FILE --data-dir DIR"


def from_majority(cluster: ClusterClient) -> Backup:
    try:
        response = cluster.call(admin_pb2.BackupRequest(), admin_pb2.BackupResponse)
    except Unavailable as error:
        raise Unavailable(
            f"{cause_text(error)}. Nothing was saved",
            next="start the nodes. If a majority is lost: coordctl backup save FILE --stale\n"
            f"       or, {FROM_DISK}",
        ) from None
    return _to_backup(response)


def from_any_node(cluster: ClusterClient) -> tuple[Backup, list[str]]:
    """Return the most advanced node's state, and a warning for each node that gave none."""
    request = admin_pb2.BackupRequest(stale=True)
    try:
        responses, errors = cluster.call_each(request, admin_pb2.BackupResponse)
    except Unavailable as error:
        raise Unavailable(f"{error.message}. Nothing was saved", next=FROM_DISK) from None
    backups = [_to_backup(response) for response in responses]
    if len(ids := sorted({backup.cluster_id for backup in backups})) > 1:
        raise Conflict(
            f"the nodes belong to different clusters ({', '.join(ids)}). Nothing was saved",
            next="select the nodes of one cluster with -e HOST:PORT",
        )
    best = max(backups, key=lambda backup: (backup.last_raft_term, backup.applied_index))
    skipped = [
        f"{endpoint} was not compared: {error}" for endpoint, error in sorted(errors.items())
    ]
    return best, skipped


def from_data_directory(directory: Path) -> Backup:
    # Imported here because it loads the engine, which no other command needs.
    from coord.daemon.stopped_node import read_stopped_node

    stored = read_stopped_node(directory)
    return Backup(
        state=encode_state(stored.state),
        cluster_id=stored.state.settings.cluster_id,
        applied_index=stored.state.applied,
        stale_source=f"directory {directory.absolute()}",
        last_raft_term=stored.last_raft_term,
    )


def _to_backup(response: admin_pb2.BackupResponse) -> Backup:
    if sha256(response.state).hexdigest() != response.sha256:
        raise CoordError("the state was corrupted in transit; nothing was saved. Try again")
    header, stale, is_stale = response.header, response.stale, response.HasField("stale")
    return Backup(
        state=response.state,
        cluster_id=stale.cluster_id if is_stale else header.cluster_id,
        applied_index=stale.last_index if is_stale else header.applied_index,
        stale_source=f"node {header.node}" if is_stale else "",
        last_raft_term=stale.last_raft_term if is_stale else header.raft_term,
    )
