"""The server parameters that the agent manages, requires or provides defaults for."""

import os
import re
import struct
from collections.abc import Mapping
from typing import Final

from coord.agent.databases.postgres.config.conf_syntax import is_true, to_int

SLOT_SYNC_VERSION: Final = 17
"""The first version whose logical slots can survive a failover."""
UPSTREAM: Final = frozenset({"primary_conninfo", "primary_slot_name"})
RECOVERY_TARGETS: Final = frozenset(
    f"recovery_target{suffix}" for suffix in ("", "_lsn", "_name", "_time", "_xid")
)
CLEARED: Final = RECOVERY_TARGETS | {"promote_trigger_file"}
"""Each of these can end a standby's recovery without the agent."""
MANAGED: Final = UPSTREAM | CLEARED | {"synchronous_standby_names", "recovery_target_timeline"}
"""Only the agent sets these."""

LIMITS: Final = {
    "max_connections": 100,
    "max_worker_processes": 8,
    "max_wal_senders": 10,
    "max_prepared_transactions": 0,
    "max_locks_per_transaction": 64,
}
"""A standby needs at least the primary's values. In pg_control's order, with built-in defaults."""

DEFAULTS: Final = {
    # PostgreSQL's defaults too. A server that was started with them in its files, where every
    # release has written them, reports an error at every reload if they disappear.
    "wal_level": "replica",
    "hot_standby": "on",
    "max_wal_senders": "16",
    "max_replication_slots": "16",
    # pg_rewind needs this or data checksums.
    "wal_log_hints": "on",
    "wal_keep_size": "1GB",
    # A standby that stays away must not fill the primary's disk.
    "max_slot_wal_keep_size": "16GB",
}
STANDBY_DEFAULTS: Final = {
    # A standby connects to a new primary at once, not after 5 s.
    "wal_retrieve_retry_interval": "200ms",
    "wal_receiver_timeout": "10s",
}
"""On a primary, these would apply to the user's subscriptions."""
SENDER_TIMEOUT: Final = "10s"
"""The wal_sender_timeout of a standby's own connection. As the server's, it would also cut a
logical consumer that pauses."""


def defaults(version: int, *, standby: bool = False) -> dict[str, str]:
    """The values that apply where the user has set none."""
    # Syncing file by file after a crash can take minutes. syncfs reports errors since Linux 5.8.
    linux = tuple(int(part) for part in re.findall(r"\d+", os.uname().release)[:2])
    syncfs = version >= 14 and os.uname().sysname == "Linux" and linux >= (5, 8)
    values = DEFAULTS | (STANDBY_DEFAULTS if standby else {})
    return values | ({"recovery_init_sync_method": "syncfs"} if syncfs else {})


def corrections(configured: Mapping[str, str], *, synchronous: bool) -> dict[str, str]:
    """Replacements for configured values that would break replication or its guarantees."""
    found = {}
    if configured.get("wal_level", "").lower() == "minimal":
        found["wal_level"] = "replica"
    if not is_true(configured.get("hot_standby", "on")):
        found["hot_standby"] = "on"
    for name in ("max_wal_senders", "max_replication_slots"):
        if name in configured and to_int(configured[name]) == 0:
            found[name] = DEFAULTS[name]
    commit = configured.get("synchronous_commit", "on").lower()
    if synchronous and not is_true(commit) and commit != "remote_apply":
        found["synchronous_commit"] = "on"
    return found


def segment_size(pg_control: bytes) -> int:
    """The bytes in a WAL segment; 0 if the file is not recognized."""
    # It follows floatFormat and three other sizes.
    offset = pg_control.find(struct.pack("=d", 1234567.0))
    return int(struct.unpack_from("=I", pg_control, offset + 20)[0]) if offset >= 0 else 0


def recorded_limits(pg_control: bytes) -> dict[str, int]:
    """The primary's LIMITS as of the last replayed WAL; empty if the file is not recognized."""
    # Their offset depends on the version. Their distance from the constant floatFormat does not.
    offset = pg_control.find(struct.pack("=d", 1234567.0)) - 28
    if offset < 0:
        return {}
    return dict(zip(LIMITS, struct.unpack_from("=5i", pg_control, offset), strict=True))
