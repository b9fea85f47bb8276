"""Keeps the line that `systemctl status` shows for a node current."""

from dataclasses import replace

from coord.node.freshness import measure_freshness
from coord.node.interface import Coordinator
from coord.system import ServiceManager
from coord.system.polling import pause
from coord.system.timeouts import scaled

INTERVAL_S = 2.0


async def report_status(manager: ServiceManager, coordinator: Coordinator, cluster: str) -> None:
    """Runs until cancelled."""
    reported = ""
    while True:
        # Without the age, which would change the line every second.
        problem = replace(measure_freshness(coordinator), cut_off_ms=0).stale_reason
        role = "leader" if coordinator.leading else "follower"
        if coordinator.status().abstaining:
            problem = "lost acknowledged entries; abstains until a leader has refilled its log"
        line = f"node {coordinator.name} of cluster {cluster}: {problem or role}"
        if line != reported:
            manager.notify(STATUS=line)
            reported = line
        await pause(scaled(INTERVAL_S))
