"""The code that decides authority, durability or access, and the tests for its mutants."""

from collections.abc import Iterable
from pathlib import Path


def _modules(package: str, names: str) -> list[str]:
    return [f"coord/{package}/{name}.py" for name in names.split()]


SOURCES = (
    # Lease rules
    *_modules("core", "claims failsafe lease_budget leases locks pauses receipts"),
    *_modules("node", "addresses receipts"),
    "coord/client/lease",
    "coord/client/failsafe",
    "coord/client/callbacks/exit_time.py",
    "coord/client/member/suspension.py",
    "coord/client/member/failsafe_runner.py",
    "coord/client/transport/failsafe_links.py",
    # Vouching
    "coord/core/vouching.py",
    "coord/core/capacity.py",
    "coord/node/vouching",
    # Moves, and the choice of a successor
    *_modules("core", "drain_times progress replication serving"),
    *_modules("core/planning", "assignment catch_up drain_order former_waits min_holds moves"),
    *_modules("core/planning", "not_serving placement planner preference ranking requests"),
    *_modules("core/planning", "router_reports routers view"),
    *_modules("node", "fitness serving"),
    # Supervisor
    "coord/agent/supervisor",
    "coord/agent/process/jobs.py",
    # The databases' rules
    "coord/agent/databases/lineage",
    "coord/agent/databases/replication",
    "coord/agent/databases/*/start/rules.py",
    "coord/agent/databases/*/synchronous",
    *_modules("agent/databases/mysql/server", "log_events relay_log_damage relay_logs"),
    "coord/agent/databases/mysql/replication/rolled_back.py",
    "coord/agent/databases/postgres/archive/names.py",
    *_modules("agent/databases/postgres/replication", "eligibility silent_clients"),
    "coord/agent/databases/sessions/cancelled_commits.py",
    *_modules("agent/databases", "bootstrap promotion_watch sign_watch signs start_plan"),
    *_modules("agent/databases/storage", "data_directory lost_source replacement set_aside"),
    *_modules("agent/health", "dead_disk skipping"),
    # Which backups are deleted
    *_modules("agent/backups", "rules store"),
    "coord/core/backup_names.py",
    "coord/daemon/backup_folder.py",
    # Access
    *_modules("config", "access load_access"),
    "coord/core/lock_names.py",
    *_modules("server/rpc", "auth interceptor"),
    "coord/web/auth.py",
    *_modules("router", "logins* pgbouncer_secrets pgbouncer_users role_check"),
    # Fencing
    *_modules("fencing", "callers files rpc sqlite term_file terms web"),
    # State machine
    "coord/core/fsm",
    *_modules("core", "cluster_time identity keys levels nodes settings spec state"),
    # Raft
    "coord/engine/raft",
    "coord/engine/bootstrap.py",
    # Storage
    "coord/engine/storage",
    "coord/engine/stored_log.py",
    *_modules("wire", "commands states"),
    # Session handlers
    "coord/server/member",
    # Wiring
    "coord/node/leader",
    *_modules("node", "apply_monitor cluster_clock coordinator findings freshness heartbeats"),
    *_modules("node", "leader_link pending replay replica request_series snapshots"),
    *_modules("node", "reporter state_check taken waiters"),
    *_modules("daemon", "join_guard quarantine wiring"),
)

PACKAGES = ("coord/core", "coord/node", "coord/engine", "coord/fencing", "coord/agent/databases")
"""The packages in which only some modules decide. A test requires that each of their modules is in
SOURCES or in EXCUSED."""

EXCUSED = (
    # These only declare types and defaults.
    *_modules("core", "commands events ids records"),
    *_modules("client/member", "options"),
    *_modules("engine", "interface settings"),
    *_modules("node", "interface"),
    *_modules("agent/databases", "settings"),
    "coord/agent/databases/*/config",
    # These describe or check what other modules have decided.
    *_modules("core", "audit availability evidence history invariants renewal_times slo warnings"),
    *_modules("core/planning", "downtime explain failsafe_status"),
    *_modules("node", "absences client_certificates clock_log disk_warnings health_log"),
    *_modules("node", "outages report_position"),
    "coord/agent/databases/**/checks",
    # These say when to ask for a move, which the rules in SOURCES then decide.
    *_modules("core", "restarts schedule time_windows"),
    # These carry messages and calls, which may be late or lost anyway.
    *_modules("client/member", "heartbeats session"),
    "coord/engine/transport",
    "coord/engine/window.py",
    *_modules("node", "batch_window forwarding threads"),
    *_modules("agent/databases", "driver_processes driver_thread"),
    # These act on a database server or its files. Their tests need a real one, which takes too
    # long for each mutant.
    "coord/fencing/postgres",
    "coord/fencing/redis.py",
    "coord/agent/databases/*/server",
    "coord/agent/databases/mysql/events",
    "coord/agent/databases/postgres/archive",
    "coord/agent/databases/postgres/provisioning",
    *_modules("agent/databases", "base disk_watch passwords"),
    *_modules("agent/databases/sessions", "client_sessions client_sockets lost_clients"),
    *_modules("agent/databases/sessions", "socket_queues"),
    *_modules("agent/databases/storage", "disk_probe files flags journal layout leftovers"),
    *_modules("agent/databases/storage", "certificate lock_files self_signed volumes"),
    *_modules("agent/databases/mysql", "driver mariadb mysql start/startup"),
    *_modules("agent/databases/mysql/replication", "activity commit_waits context locks"),
    *_modules("agent/databases/mysql/replication", "errant_transactions memory_tables primary"),
    *_modules("agent/databases/mysql/replication", "promotion standby table_comparison unsynced"),
    *_modules("agent/databases/postgres", "driver monitor start/facts"),
    *_modules("agent/databases/postgres/replication", "commit_waits external held_rows primary"),
    *_modules("agent/databases/postgres/replication", "promotion resumed_primary slots standby"),
    *_modules("agent/databases/postgres/replication", "subscriptions verify"),
)
"""What is not mutated, unless SOURCES names it too."""

TESTS = (
    "tests/core",
    "tests/wire",
    "tests/engine/raft",
    "tests/engine/storage",
    "tests/node",
    "tests/server/member",
    "tests/server/test_outcomes.py",
    "tests/server/test_router*.py",
    "tests/client/lease/test_tracker*.py",
    "tests/client/lease/test_ownership.py",
    "tests/client/lease/test_handoff*.py",
    "tests/client/failsafe/test_tracker*.py",
    "tests/tools/sim/test_scenarios.py",
    "tests/daemon",
    "tests/client/transport/test_failsafe_links.py",
    "tests/client/member/test_failsafe_runner.py",
    "tests/client/callbacks/test_exit_time.py",
    "tests/client/member/test_suspension.py",
    "tests/client/lease/test_pace.py",
    "tests/client/lease/test_cadence.py",
    "tests/client/interruptions/test_renewals.py",
    "tests/config",
    "tests/server/rpc",
    "tests/web/test_auth*.py",
    "tests/web/test_sign_in_to_read.py",
    "tests/router/test_logins*.py",
    "tests/router/test_pgbouncer_secrets.py",
    "tests/router/test_pgbouncer_users.py",
    "tests/router/test_steering.py",
    "tests/agent/supervisor",
    "tests/agent/process/test_jobs.py",
    "tests/agent/databases",
    "tests/agent/test_backup_failures.py",
    "tests/agent/test_backup_schedule.py",
    "tests/agent/health/test_dead_disk.py",
    "tests/agent/health/test_shortages.py",
    "tests/server/admin/test_switchover.py",
    "tests/server/admin/test_restarts.py",
    "tests/server/test_serving.py",
    "tests/fencing/test_sqlite.py",
    "tests/fencing/test_term*.py",
    "tests/fencing/test_files.py",
    "tests/fencing/test_rpc.py",
    "tests/fencing/test_*callers.py",
)


def files(root: Path, patterns: Iterable[str], name: str = "*.py") -> list[str]:
    """The files that match a pattern, or that match `name` in a directory that does."""
    matches = [path for pattern in patterns for path in root.glob(pattern)]
    found = {file for path in matches for file in (path.rglob(name) if path.is_dir() else [path])}
    return sorted(str(file.relative_to(root)) for file in found)


def unlisted(root: Path) -> list[str]:
    """The modules of PACKAGES that are neither mutated nor excused."""
    modules = set(files(root, PACKAGES)) - set(files(root, SOURCES + EXCUSED))
    return sorted(module for module in modules if not module.endswith("/__init__.py"))
