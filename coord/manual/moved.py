"""The pages that were merged or renamed. Released files, messages and links still name them."""

from typing import Final

MOVED: Final = {
    "compatibility.md": "reference/compatibility.md",
    "development/slow-nodes.md": "development/raft.md",
    "how-to/databases/first-start.md": "how-to/databases/administration.md#before-the-first-start",
    "how-to/databases/passwords.md": "how-to/maintain-manually.md#change-the-database-password",
    "how-to/databases/postgres-archive.md": (
        "how-to/databases/point-in-time-recovery.md#the-archive"
    ),
    "how-to/databases/set-up.md": "how-to/install-manually.md#set-up-a-database",
    "how-to/restart.md": "how-to/planned-changes.md#restart-a-group",
    "how-to/sdk-testing.md": "how-to/sdk.md#test-your-service",
    "how-to/settings.md": "reference/settings.md",
    "how-to/watchdog.md": "how-to/agent.md#the-watchdog",
    "install.md": "how-to/install-manually.md",
    "limits.md": "reference/limits.md",
    "network.md": "how-to/network.md",
    "protocol.md": "reference/protocol.md",
    "raft.md": "development/raft.md",
    "recovery.md": "how-to/databases/recovery.md",
    "reference/database-starts.md": "how-to/databases/recovery.md#flag-files",
    "reference/locks.md": "how-to/lock.md",
    "reference/restores.md": "how-to/backup.md",
    "reference/roles.md": "reference/security.md#access-roles",
    "reference/rollouts.md": "how-to/deploy.md",
    "reference/sdk-tracking.md": "how-to/sdk-stopping.md#what-the-release-waits-for",
    "routing.md": "how-to/routing.md",
    "security.md": "how-to/security.md",
    "settings.md": "reference/settings.md",
    "simulator.md": "development/simulator.md",
}
"""From a former path to the page or section that has its content. Both are below docs/. An entry
is never removed, and never leads to another entry."""
