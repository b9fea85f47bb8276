"""The released path of `LeaseTracker` and its values. The lease rules are in `lease/tracker.py`."""

from coord.client.lease.actions import (
    Action,
    Demote,
    LogWarning,
    Promote,
    Refuse,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
    WarnAtRisk,
)
from coord.client.lease.promotions import UNCONFIRMED_MAX
from coord.client.lease.records import Authority, Renewal
from coord.client.lease.releases import REPEATED_MAX
from coord.client.lease.schedule import URGENT_MS
from coord.client.lease.stopping import Stopping, StoppingWork
from coord.client.lease.tracker import (
    REMEMBERED_HEARTBEATS,
    REMEMBERED_SESSIONS,
    STOP_TIMEOUT_MS,
    LeaseTracker,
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
    "Stopping",
    "StoppingWork",
    "WarnAtRisk",
]

add_aliases(globals())
