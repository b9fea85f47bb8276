"""The released path of `LeaseTracker` and its values. The lease rules are in `lease/tracker.py`."""

from coord.client.lease.tracker import (
    REMEMBERED_HEARTBEATS,
    REMEMBERED_SESSIONS,
    REPEATED_MAX,
    STOP_TIMEOUT_MS,
    UNCONFIRMED_MAX,
    URGENT_MS,
    Action,
    Authority,
    Demote,
    LeaseTracker,
    LogWarning,
    Promote,
    Refuse,
    Renewal,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
    WarnAtRisk,
)
from coord.compat import add_aliases

__all__ = [
    "REMEMBERED_HEARTBEATS",
    "REMEMBERED_SESSIONS",
    "REPEATED_MAX",
    "STOP_TIMEOUT_MS",
    "UNCONFIRMED_MAX",
    "URGENT_MS",
    "Action",
    "Authority",
    "Demote",
    "LeaseTracker",
    "LogWarning",
    "Promote",
    "Refuse",
    "Renewal",
    "Reopen",
    "SendClose",
    "SendHeartbeat",
    "SendReleased",
    "WarnAtRisk",
]

add_aliases(globals())
