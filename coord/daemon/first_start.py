"""Waits for the other nodes at a node's first start, and says for which. See `JoinGuard`."""

import asyncio
import logging

from coord.daemon.join_guard import JoinGuard
from coord.node.coordinator import RaftCoordinator
from coord.system.events import wait_at_most

log = logging.getLogger("coord.daemon")

POLL_S = 0.5
LOG_EVERY_S = 60.0


async def wait_for_other_nodes(coordinator: RaftCoordinator, guard: JoinGuard) -> None:
    """Returns once the guard has admitted this node."""
    now_s = asyncio.get_running_loop().time
    next_log_s = now_s()
    while not guard.admitted.is_set():
        missing = tuple(guard.missing)
        if missing != coordinator.waiting_for or now_s() >= next_log_s:
            next_log_s = now_s() + LOG_EVERY_S
            log.warning(
                "first start with this data directory: waiting for all other nodes to connect",
                extra={"missing": ", ".join(missing)},
            )
        coordinator.report_waiting(missing)
        await wait_at_most(guard.admitted, POLL_S)
