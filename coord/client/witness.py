"""Client of the local agent's control socket, used to register with its witness.

A killed process cannot close its session, and the nodes cannot distinguish its death from a
network partition, so its slots would wait for the lease to expire. The local kernel knows. The
witness, a part of `coord.agent`, watches registered processes through the kernel and reports their
exit to the coordinator.

Each connection carries one request and one reply, each a line of JSON. A closed connection proves
nothing about a process: only the kernel's exit notification counts.
"""

import asyncio
import json
import os
import socket
import struct
from collections.abc import Collection
from typing import Any

from coord.errors import ConfigError, CoordError, Unavailable, error_from_name
from coord.system.logqueue import sdk_logger
from coord.system.process import ProcessStat, process_start_time, process_stat

__all__ = ["ask"]

log = sdk_logger("coord.client")

VARIABLE = "COORD_WITNESS"
"""Names the agent's socket for members that do not pass `witness`."""
TIMEOUT_S = 0.5
"""A local request takes about a millisecond. A stuck agent must not block the service."""
BUSY_TIMEOUT_S = 10
"""Instead, for as long as the agent is seen to use a CPU or to wait for one."""
REPLY_BYTES_MAX = 1 << 16


async def ask(socket: str, question: str, **facts: object) -> dict[str, Any]:
    """Sends a request to the agent whose control socket is at the path `socket`, and returns the
    reply. `question` names the request, such as "status", and `facts` are its arguments.

    Raises the error that the agent returns, or Unavailable if it does not reply.
    """
    try:
        async with asyncio.timeout(BUSY_TIMEOUT_S):
            reader, writer = await asyncio.open_unix_connection(socket, limit=REPLY_BYTES_MAX)
            try:
                writer.write(json.dumps({"ask": question, **facts}).encode() + b"\n")
                reply = json.loads(await _read_reply(reader, writer))
            finally:
                writer.close()
    except (OSError, ValueError, TimeoutError) as error:
        why = str(error) or "no answer in time"
        raise Unavailable(f"no coord-agent answers at {socket}: {why}", socket=socket) from None
    if not isinstance(reply, dict):
        raise Unavailable(f"the program listening at {socket} is not a coord-agent", socket=socket)
    if "error" in reply:
        raise error_from_name(str(reply["error"]), str(reply.get("message", "")))
    return reply


async def _read_reply(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
    """Raises TimeoutError once the agent has been idle or stopped for TIMEOUT_S."""
    reading, after = asyncio.ensure_future(reader.readline()), _peer_stat(writer)
    try:
        while not (await asyncio.wait({reading}, timeout=TIMEOUT_S))[0]:
            before, after = after, _peer_stat(writer)
            if before is None or after is None:
                raise TimeoutError
            if "R" not in (before.state, after.state) and before.cpu_ticks == after.cpu_ticks:
                raise TimeoutError
        return reading.result()
    finally:
        reading.cancel()


def peer_credentials(connection: socket.socket) -> tuple[int, int]:
    """The peer's pid and uid, as recorded by the kernel at connect time."""
    size = struct.calcsize("3i")
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size)
    pid, user, _ = struct.unpack("3i", credentials)
    return pid, user


def _peer_stat(writer: asyncio.StreamWriter) -> ProcessStat | None:
    try:
        return process_stat(peer_credentials(writer.get_extra_info("socket"))[0])
    except (OSError, AttributeError):  # Only Linux has the socket option.
        return None


def refuse_group_of_own_agent(group: str, endpoints: Collection[str]) -> None:
    """Raises ConfigError in a program whose agent holds the role in this group. The program would
    be that agent's standby for ever, while the group looks healthy. `service add` asks for the
    check, because another program may join on purpose, as for a further slot."""
    get = os.environ.get
    same_cluster = set(get("COORD_ENDPOINTS", "").split(",")).intersection(endpoints)
    same_group = same_cluster and get("COORD_GROUP") == group
    if get("COORD_REFUSE_OWN_GROUP") and get("COORD_ROLE") and same_group:
        raise ConfigError(
            f"this program cannot join '{group}', because the coord-agent that runs it holds the "
            f'role: add the service with `coordctl service add --sdk`, or set run = "sdk" in '
            f"agent.toml"
        )


async def register(socket: str, group: str, member: str) -> str:
    """Registers this process and returns the witness id to send when a session opens.

    Returns "" if there is no agent. That makes failover after a crash slower, but not less safe.
    """
    try:
        reply = await ask(
            socket, "register", group=group, member=member, birth=process_start_time()
        )
        return str(reply["witness"])
    except (CoordError, KeyError) as error:
        log.warning("%s/%s has no witness: %s", group, member, error)
        return ""


async def register_child(socket: str, witness: str, pid: int) -> None:
    """Makes the witness wait for process `pid` to exit as well. Raises CoordError."""
    # Protocol names: "entrust" registers a child, `birth` is its start time.
    await ask(socket, "entrust", witness=witness, pid=pid, birth=process_start_time(pid))
