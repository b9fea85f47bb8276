"""The UDP port on which an agent tells routers its member's role. See `coord.router.role_query`."""

import asyncio
import logging
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from coord.agent.health.condition import MemberCondition
from coord.net.addresses import parse_ip, validate_address
from coord.net.sockets import ALL_INTERFACES, bind
from coord.router.role_query import DATAGRAM_BYTES_MAX, ServerRole, nonce_of, role_port

log = logging.getLogger("coord.agent")

BIND_RETRY_S: Final = 1.0
PAUSE_S: Final = 0.001
"""After each datagram. The kernel drops a flood, so it delays no heartbeat."""


async def answer_routers(name: str, address: str, condition: Callable[[], MemberCondition]) -> None:
    """Answers for the member GROUP/MEMBER until it is cancelled."""
    try:
        host, port = validate_address(address)
    except ValueError:  # No router can use such a member.
        return
    loop = asyncio.get_running_loop()
    # A host's own name often stands for a loopback address there, and for another one elsewhere.
    with await _bind(host if parse_ip(host) else ALL_INTERFACES, role_port(port)) as own:
        while True:
            with suppress(OSError):  # The router asks again.
                question, router = await loop.sock_recvfrom(own, DATAGRAM_BYTES_MAX)
                if nonce := nonce_of(question, name):
                    own.sendto(nonce + _role(condition()).value, router)
            await asyncio.sleep(PAUSE_S)


def _role(condition: MemberCondition) -> ServerRole:
    if condition.standby:
        return ServerRole.STANDBY
    return ServerRole.PRIMARY if condition.serving or condition.commits_wait else ServerRole.OTHER


async def _bind(ip: str, port: int) -> socket.socket:
    """Retries, because the member works without this port."""
    logged = False
    while True:
        try:
            return bind(ip, port, socket.SOCK_DGRAM)
        except OSError as error:
            if not logged:
                log.info("routers cannot ask for the role on UDP port %d: %s", port, error.strerror)
            logged = True
        await asyncio.sleep(BIND_RETRY_S)
