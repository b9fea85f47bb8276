"""Computes the state at the end of one node's log, for a backup without a majority.

Every entry counts, committed or not. A follower learns of a commit only after the leader has
answered the client, and a restarted node knows of no commit after its snapshot. Stopping at the
known commit index would therefore lose acknowledged changes.

An entry that was never committed was never acknowledged either, and the log that contains it is a
valid history. Its grants are harmless, because such a state only ever starts a new cluster, without
sessions and with higher terms (see `core.fsm.restore`).
"""

from collections.abc import Sequence

from coord.core.fsm.machine import apply, update_digest
from coord.core.levels import FEATURE_LEVEL
from coord.core.state import State
from coord.engine.interface import RaftEntry
from coord.wire.commands import decode_command


def replay(state: State, entries: Sequence[RaftEntry]) -> None:
    """Applies the entries to `state`, which must not be a running node's own.

    Raises ValueError if they do not continue it, or need a newer version.
    """
    for entry in entries:
        _check_level(state)
        if entry.index != state.applied + 1:
            raise ValueError(f"entry {state.applied + 1} is missing")
        if entry.command:
            events = apply(state, entry.index, decode_command(entry.command))
            update_digest(state, entry.command, events)
        else:
            state.applied = entry.index
    _check_level(state)


def _check_level(state: State) -> None:
    if state.feature_level > FEATURE_LEVEL:
        raise ValueError(f"feature level {state.feature_level} needs a newer version of coord")
