"""The datagrams in which a router asks a member's agent for its role.

A database server shows its role only after a login, and other programs in no common way. The
agent's UDP port follows from the member's address, so a router needs no setting and no node to find
it, also after a restart of either.

A question is PREFIX, a random nonce, and GROUP/MEMBER. The answer is the nonce and a `ServerRole`.
It is shorter than the question and never a question itself, so it is of no use for reflecting
traffic.
"""

import asyncio
import os
import socket
from contextlib import suppress
from enum import Enum
from typing import Final

from coord.net.addresses import split_address

PREFIX: Final = b"coord role?"
NONCE_BYTES: Final = 16
DATAGRAM_BYTES_MAX: Final = 1024
PORTS: Final = range(61_000, 65_536)
"""Above the ports that services register, and those that Linux gives to outgoing connections."""


class ServerRole(Enum):
    PRIMARY = b"P"
    """The program is promoted, and able to work."""
    STANDBY = b"S"
    """No process works under a term."""
    OTHER = b"O"
    """It has a term, but is starting, failing or stopping."""


def role_port(member_port: int) -> int:
    return PORTS[member_port % len(PORTS)]


def nonce_of(question: bytes, name: str) -> bytes | None:
    """None unless the datagram is a question to the member GROUP/MEMBER."""
    nonce = question[len(PREFIX) :][:NONCE_BYTES]
    return nonce if question == PREFIX + nonce + name.encode() else None


async def ask_role(name: str, address: str, timeout_s: float) -> ServerRole | None:
    """Asks the agent of GROUP/MEMBER, whose address is IP:port. None if it does not answer."""
    (ip, port), nonce = split_address(address), os.urandom(NONCE_BYTES)
    answers = {nonce + role.value: role for role in ServerRole}
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    # It is not connected, because an agent on all interfaces may answer from another address.
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as own:
        own.setblocking(False)
        own.sendto(PREFIX + nonce + name.encode(), (ip, role_port(port)))
        async with asyncio.timeout(timeout_s):
            return answers.get(await asyncio.get_running_loop().sock_recv(own, DATAGRAM_BYTES_MAX))
    return None
