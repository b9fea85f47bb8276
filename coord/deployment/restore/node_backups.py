"""The backups that the nodes have taken by themselves, and left on their hosts."""

import io
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path, PurePath
from typing import Final, NamedTuple

from coord.deployment.remote.ssh import SshConnection
from coord.deployment.restore.sources import StateSource
from coord.errors import StorageError
from coord.wire.backups import MAX_HEADER_BYTES, decode_header

_LIST: Final = f"""for folder; do for file in "$folder"/*.backup; do
  [ -f "$file" ] || continue
  printf '%s\\t%s\\n' "$file" "$(head -c {MAX_HEADER_BYTES} "$file" | head -n 1)"
done; done 2>/dev/null | tr -cd '\\t\\n -~'
"""
"""Prints the path and the header of each backup in these folders."""


class NodeBackup(NamedTuple):
    taken_at: str
    host: str
    path: str
    cluster_id: str
    raft_term: int
    applied_index: int

    @property
    def name(self) -> str:
        """As `--backup` takes it."""
        return f"{self.host}:{PurePath(self.path).name}"

    def is_called(self, name: str) -> bool:
        return name in (self.name, f"{self.host}:{self.path}")

    def is_ahead_of(self, source: StateSource) -> bool:
        own = self.raft_term, self.applied_index
        return self.cluster_id == source.identity.id and own > source.rank[1:]

    def fetch(self, connection: SshConnection) -> StateSource:
        """Raises StorageError if it is damaged."""
        connection.stream("backup", ["cat", "--", self.path], io.BytesIO(), content := io.BytesIO())
        return StateSource.of(self.name, content.getvalue())

    def __str__(self) -> str:
        return f"{self.name} (raft term {self.raft_term}, log index {self.applied_index})"


def find_backups(connection: SshConnection, folders: Iterable[Path]) -> Iterator[NodeBackup]:
    """Reads only their headers."""
    for line in connection.call("run", "sh", "-c", _LIST, "sh", *map(str, folders)).splitlines():
        path, _, first = line.partition("\t")
        with suppress(StorageError, KeyError, TypeError, ValueError):
            header = decode_header(path, first.encode())
            position = int(header["last_raft_term"]), int(header["applied_index"])
            taken_at, cluster_id = str(header["taken_at"]), str(header["cluster_id"])
            yield NodeBackup(taken_at, connection.host.name, path, cluster_id, *position)
