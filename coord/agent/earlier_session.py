"""Delays the start of an SDK program while the nodes list an earlier session with its member id.

Routers and load balancers send to that session's address until it has ended. A program that opens
its port before it has joined would get those requests, and could only refuse them.

This module ends no session. After a reboot, that of a dead process looks like that of a live clone.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from coord.api.v1 import discovery_pb2, types_pb2
from coord.api.v1.discovery_pb2_grpc import DiscoveryServiceStub
from coord.client.transport.pool import ChannelPool
from coord.errors import CoordError, NotFound
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

POLL_S: Final = 0.25
CALL_TIMEOUT_S: Final = 2.0
SILENCE_S: Final = 10.0
"""The nodes count as down after this long without an answer. That outlasts an election."""
BOOT_SILENCE_S: Final = 120.0
"""The same if this host went down while the program ran. The nodes may have lost power together
with it, and then list its session for a whole lease after their start, however late that is."""


async def wait_until_ended(
    pool: ChannelPool,
    group: str,
    member: str,
    address: str,
    on_wait: Callable[[str], None],
    *,
    was_interrupted: bool,
) -> None:
    """Returns when the program may start. `on_wait` is given the reason for a wait.
    `was_interrupted`: the last agent ended without having stopped its program.

    A session that is renewed from another address does not hold it up. No caller reaches this host
    for that one, and the program's attempts to join tell the nodes that two processes have one id.
    """
    last: tuple[int, int] | None = None
    if was_interrupted:
        on_wait("not starting the program until the nodes have answered, for two minutes at most")
    while True:
        try:
            async with asyncio.timeout(BOOT_SILENCE_S if was_interrupted else scaled(SILENCE_S)):
                raft_term, session = await _find_session(pool, group, member)
        except TimeoutError:
            log.warning("the nodes do not say whether %s/%s has an earlier session", group, member)
            return
        if session is None:
            return
        silent_ms = session.silent_for.ToMilliseconds()
        is_renewed = last is not None and last[0] == raft_term and silent_ms < last[1]
        if is_renewed and not (address and session.address == address):
            return
        last = (raft_term, silent_ms) if session.HasField("silent_for") else None
        holder = f" ({session.incarnation})" if session.incarnation else ""
        on_wait(f"not starting the program until an earlier session with its id{holder} has ended")
        await asyncio.sleep(max(POLL_S, session.lease.ToMilliseconds() / 40_000))


async def _find_session(
    pool: ChannelPool, group: str, member: str
) -> tuple[int, types_pb2.Member | None]:
    """Asks until a leader answers. Returns its Raft term, and the member if that has a session."""
    request = discovery_pb2.ListMembersRequest(group=group)
    while True:
        with suppress(CoordError):
            await pool.load_credentials(round(SILENCE_S * 1000))
            await pool.identify(scaled(CALL_TIMEOUT_S))
        endpoint, _ = pool.endpoints.pick(pool.clock.member_ms())
        try:
            response = await pool.call(
                endpoint, DiscoveryServiceStub, "ListMembers", request, scaled(CALL_TIMEOUT_S)
            )
        except NotFound:
            return 0, None
        except CoordError:
            pool.endpoints.mark_failed(endpoint, pool.clock.member_ms())
            await asyncio.sleep(POLL_S)
        else:
            found = (one for one in response.members if one.id == member and one.role)
            return response.header.raft_term, next(found, None)
