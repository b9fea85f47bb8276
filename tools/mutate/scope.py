"""The code that decides authority, durability or access, and the tests for its mutants."""

from collections.abc import Iterable
from pathlib import Path

SOURCES = (
    # Lease rules
    "coord/core/leases.py",
    "coord/core/claims.py",
    "coord/core/lease_budget.py",
    "coord/core/failsafe.py",
    "coord/core/planning/former_waits.py",
    "coord/core/planning/planner.py",
    "coord/client/lease",
    "coord/client/locks/holding.py",
    "coord/client/locks/tracker.py",
    "coord/client/failsafe",
    "coord/client/member/failsafe_runner.py",
    "coord/client/transport/failsafe_links.py",
    "coord/core/receipts.py",
    "coord/node/receipts.py",
    "coord/node/addresses.py",
    "coord/core/locks.py",
    "coord/core/planning/min_holds.py",
    # Access
    "coord/config/access.py",
    "coord/config/load_access.py",
    "coord/core/lock_names.py",
    "coord/server/rpc/auth.py",
    "coord/server/rpc/interceptor.py",
    "coord/web/auth.py",
    "coord/router/logins*.py",
    "coord/router/pgbouncer_secrets.py",
    "coord/router/pgbouncer_users.py",
    # Fencing
    "coord/fencing/callers.py",
    "coord/fencing/files.py",
    "coord/fencing/rpc.py",
    "coord/fencing/web.py",
    # State machine
    "coord/core/fsm",
    "coord/core/settings.py",
    "coord/core/state.py",
    "coord/core/nodes.py",
    # Raft
    "coord/engine/raft",
    "coord/engine/bootstrap.py",
    # Storage
    "coord/engine/storage",
    "coord/engine/stored_log.py",
    "coord/wire/commands.py",
    "coord/wire/states.py",
    # Session handlers
    "coord/server/member",
    # Wiring
    "coord/node/coordinator.py",
    "coord/node/findings.py",
    "coord/node/heartbeats.py",
    "coord/node/leader",
    "coord/node/pending.py",
    "coord/node/replica.py",
    "coord/node/request_series.py",
    "coord/node/state_check.py",
    "coord/node/taken.py",
    "coord/node/waiters.py",
    "coord/daemon/join_guard.py",
    "coord/daemon/quarantine.py",
    "coord/daemon/wiring.py",
)

TESTS = (
    "tests/core",
    "tests/wire",
    "tests/engine/raft",
    "tests/engine/storage",
    "tests/node",
    "tests/server/member",
    "tests/server/test_outcomes.py",
    "tests/server/test_routers.py",
    "tests/client/lease/test_tracker*.py",
    "tests/client/lease/test_ownership.py",
    "tests/client/lease/test_handoff*.py",
    "tests/client/failsafe/test_tracker*.py",
    "tests/tools/sim/test_scenarios.py",
    "tests/daemon",
    "tests/client/transport/test_failsafe_links.py",
    "tests/client/member/test_failsafe_runner.py",
    "tests/client/locks/test_holding.py",
    "tests/client/locks/test_tracker.py",
    "tests/client/lease/test_pace.py",
    "tests/client/lease/test_cadence.py",
    "tests/client/interruptions/test_renewals.py",
    "tests/config",
    "tests/server/rpc",
    "tests/web/test_auth*.py",
    "tests/router/test_logins*.py",
    "tests/router/test_pgbouncer_secrets.py",
    "tests/router/test_pgbouncer_users.py",
    "tests/fencing/test_files.py",
    "tests/fencing/test_rpc.py",
    "tests/fencing/test_*callers.py",
)


def files(root: Path, patterns: Iterable[str], name: str = "*.py") -> list[str]:
    """The files that match a pattern, or that match `name` in a directory that does."""
    matches = [path for pattern in patterns for path in root.glob(pattern)]
    found = {file for path in matches for file in (path.rglob(name) if path.is_dir() else [path])}
    return sorted(str(file.relative_to(root)) for file in found)
