"""The states from which a cluster can be restored, and the choice among them."""

import io
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, Self

from coord.config.schema import NodeConfig
from coord.core.identity import ClusterIdentity
from coord.core.state import State
from coord.deployment.remote.ssh import SshConnection
from coord.deployment.remote.survey import CLUSTER_FILE
from coord.engine.bootstrap import FIRST_TERM
from coord.wire.backups import decode_backup

COORDCTL: Final = "/opt/coord/bin/coordctl"
_SAVE: Final = f'if {COORDCTL} "$@" saved.backup >/dev/null; then cat saved.backup; fi'
"""Prints a backup, or nothing without a state, so only a broken connection raises."""


@dataclass(frozen=True, slots=True)
class StateSource:
    name: str
    """The node's or file's name."""
    content: bytes = field(repr=False)
    """A backup file."""
    state: State = field(repr=False)
    raft_term: int

    @classmethod
    def of(cls, name: str, content: bytes) -> Self:
        header, state = decode_backup(name, content)
        return cls(name, content, state, header.get("last_raft_term", 0))

    @property
    def identity(self) -> ClusterIdentity:
        return ClusterIdentity.of(self.state.settings)

    @property
    def rank(self) -> tuple[int, int, int]:
        """A key for the most advanced. Raft terms restart after a restore."""
        return self.identity.epoch, self.raft_term, self.state.applied

    @property
    def has_run(self) -> bool:
        """Whether its node has had a leader since any restore."""
        return self.raft_term > FIRST_TERM or not self.identity.epoch

    def is_related_to(self, other: "StateSource") -> bool:
        earlier, later = sorted((self.identity, other.identity), key=lambda one: one.epoch)
        return later.continues(earlier) or later.is_later_sibling_of(earlier)

    def __str__(self) -> str:
        state = self.state
        facts = f"'{self.identity.id}', raft term {self.raft_term}, log index {state.applied}"
        times = [entry.at_ms for entry in state.audit[-1:]]
        times += [history[-1].at_ms for history in state.history.values() if history]
        if times:
            facts += f", last event {datetime.fromtimestamp(max(times) // 1000, UTC):%F %T} UTC"
        return f"{self.name} ({facts})"


def from_disk(connection: SshConnection, directory: str) -> StateSource | str:
    """The state of a stopped node, or why there is none."""
    return _save(connection, "backup", "save", "--data-dir", directory)


def from_node(connection: SshConnection, node: NodeConfig, *options: str) -> StateSource | str:
    """A running node's state, asked on its host: the workstation may be refused."""
    target = ("--config", CLUSTER_FILE, "-e", node.api)
    return _save(connection, *target, "backup", "save", *options)


def _save(connection: SshConnection, *arguments: str) -> StateSource | str:
    command, output = ["sh", "-c", _SAVE, "sh", *arguments], io.BytesIO()
    messages = connection.stream("backup", command, io.BytesIO(), output)
    if not output.getvalue():
        return " ".join(messages.split()).removeprefix("error: ").partition(". ")[0]
    source = StateSource.of(connection.host.name, output.getvalue())
    return source if source.identity else "its node never joined a cluster"
