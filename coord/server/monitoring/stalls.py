"""Keeps clients from waiting on a node that makes no progress."""

import logging

from coord.errors import Unavailable
from coord.node.apply_monitor import fallen_behind
from coord.node.interface import Coordinator
from coord.server.member.service import MemberServicer
from coord.server.rpc.interceptor import Interceptor
from coord.system.polling import pause

log = logging.getLogger("coord.server.members")


async def report_stalls(
    coordinator: Coordinator, members: MemberServicer, interceptor: Interceptor
) -> None:
    """Runs until it is cancelled.

    An isolated node ends its streams only once, and accepts new ones. Otherwise members would never
    stop reconnecting while no majority exists. Idle streams stay open: ending them would cost
    every member CPU time just when it has to find another node.
    """
    monitor = coordinator.apply_monitor
    was_behind = was_isolated = False
    while True:
        await pause(monitor.check_ms / 1000)
        coordinator.check_progress()
        if monitor.behind and not was_behind:
            log.warning("this node does not keep up with the others, and sends its clients to them")
            interceptor.end_calls(fallen_behind(coordinator.name), members.idle_streams())
        elif monitor.isolated and not was_isolated:
            why = f"node {coordinator.name} hears from no majority: try another node"
            interceptor.end_sessions(Unavailable(why), members.idle_streams())
        elif members.expects_waiting and monitor.idle:
            # Members should not be patient with a node that waits for its own disk.
            sync_ms = 0 if coordinator.is_at_rest() else coordinator.status().sync_running_ms
            if sync_ms < monitor.check_ms:
                members.report_waiting()
        was_behind, was_isolated = monitor.behind, monitor.isolated
