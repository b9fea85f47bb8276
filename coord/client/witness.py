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
from typing import Any

from coord.errors import CoordError, Unavailable, error_from_name
from coord.logqueue import sdk_logger
from coord.system import process_start_time

__all__ = ["ask"]

log = sdk_logger("coord.client")

VARIABLE = "COORD_WITNESS"
"""Names the agent's socket for members that do not pass `witness`."""
TIMEOUT_S = 0.5
"""A local request takes about a millisecond. A stuck agent must not block the service."""
REPLY_BYTES_MAX = 1 << 16


async def ask(socket: str, question: str, **facts: object) -> dict[str, Any]:
    """Sends a request to the agent whose control socket is at the path `socket`, and returns the
    reply. `question` names the request, such as "status", and `facts` are its arguments.

    Raises the error that the agent returns, or Unavailable if it does not reply.
    """
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_unix_connection(socket, limit=REPLY_BYTES_MAX)
            try:
                writer.write(json.dumps({"ask": question, **facts}).encode() + b"\n")
                reply = json.loads(await reader.readline())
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
