"""The paths of the agent's HTTP endpoint. They follow Patroni's health checks."""

import re
from collections.abc import Mapping
from typing import Final

from coord.agent.health.condition import MemberCondition
from coord.core.replication import SyncMode
from coord.errors import InvalidArgument, NotFound

UNITS: Final = {"": 1, "b": 1, "kb": 1 << 10, "mb": 1 << 20, "gb": 1 << 30, "tb": 1 << 40}
READINESS_LAG: Final = 1 << 20
"""Patroni's default."""
_SIZE: Final = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,9})?) *([a-z]*)")


def passes(path: str, query: Mapping[str, str], condition: MemberCondition) -> bool:
    """Whether the answer is 200. Raises NotFound, InvalidArgument."""
    status, primary = condition.replication, condition.serving
    matches = _matches(query, condition)
    replica = condition.replica and matches
    confirms = replica and status is not None and status.sync == SyncMode.SYNC
    sync, quorum = confirms and not condition.quorum_commit, confirms and condition.quorum_commit
    match path.strip("/"):
        case "" | "primary" | "master" | "read-write":
            return primary
        case "leader":
            return condition.leader
        case "replica" | "standby":
            return replica
        case "read-only":
            offline = condition.readable_offline and matches
            return primary or replica or offline or condition.commits_wait
        case "sync" | "synchronous":
            return sync
        case "async" | "asynchronous":
            return replica and not confirms
        case "read-only-sync" | "read-only-synchronous":
            return primary or sync
        case "read-only-quorum":
            return primary or quorum
        case "quorum":
            return quorum
        case "standby-leader" | "standby_leader":
            return False  # There are no standby clusters.
        case "health":
            return condition.running
        case "liveness" | "patroni":
            return True
        case "readiness":
            if primary or status is None:
                return primary or replica
            near = "lag" in query or (status.lag or 0) <= READINESS_LAG
            return replica and status.replicating and near
    raise NotFound("unknown path; try /primary, /replica, /read-only or /health")


def document(condition: MemberCondition) -> dict[str, object]:
    """The body of a GET. It contains no error messages, because the endpoint is unauthenticated."""
    fields = condition.replication_fields()
    if fields:
        fields["replication_state"] = fields.pop("replication")
    return {
        "state": "running" if condition.running else "stopped",
        "role": "primary" if condition.serving else "replica",
        **fields,
    }


def _matches(query: Mapping[str, str], condition: MemberCondition) -> bool:
    """Whether a standby meets the query's conditions. An unknown value meets none."""
    status = condition.replication
    if "lag" in query:
        limit = _parse_lag(query["lag"])
        if status is None or status.lag is None or status.lag > limit:
            return False
    state = status.state.name.lower() if status else ""
    tagged = any(name.startswith("tag_") for name in query)
    return query.get("replication_state", state) == state and not tagged


def _parse_lag(text: str) -> float:
    found = _SIZE.fullmatch(text.strip().lower())
    if found is None or found[2] not in UNITS:
        raise InvalidArgument("lag must be a number, optionally with B, kB, MB, GB or TB")
    return float(found[1]) * UNITS[found[2]]
