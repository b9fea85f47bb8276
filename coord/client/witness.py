"""Asking the agent on this host to be the member's witness.

A process that is killed cannot say goodbye, and nobody far away can tell its death from a cut
cable: so its slots wait for the lease. The kernel under it knows at once. Whoever registers with
the agent (`coord.agent`) is watched through the kernel, and the agent tells the coordinator.

One question a connection, each a line of JSON. Connections mean nothing and are not kept: the
kernel's word alone counts.
"""

import asyncio
import json
from typing import Any

from coord.errors import CoordError, Unavailable, error_from_name
from coord.logqueue import sdk_logger
from coord.system import process_start_time

log = sdk_logger("coord.client")

VARIABLE = "COORD_WITNESS"
"""The agent's socket, for members that do not name it themselves."""
TIMEOUT_S = 0.5
"""A local question takes a millisecond. An agent that is stuck must not hold up a service."""
ANSWER_MAX = 1 << 16


async def ask(socket: str, question: str, **facts: object) -> dict[str, Any]:
    """The agent's answer. Raises what it refuses with; Unavailable if there is none."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_unix_connection(socket, limit=ANSWER_MAX)
            try:
                writer.write(json.dumps({"ask": question, **facts}).encode() + b"\n")
                answer = json.loads(await reader.readline())
            finally:
                writer.close()
    except (OSError, ValueError, TimeoutError) as error:
        why = str(error) or "no answer in time"
        raise Unavailable(f"no coord-agent answers at {socket}: {why}", socket=socket) from None
    if not isinstance(answer, dict):
        raise Unavailable(f"what answers at {socket} is no coord-agent", socket=socket)
    if "error" in answer:
        raise error_from_name(str(answer["error"]), str(answer.get("message", "")))
    return answer


async def register(socket: str, group: str, member: str) -> str:
    """This process's witness, to be named when a session opens; nothing if there is no agent. That
    costs speed after a crash, no safety."""
    try:
        answer = await ask(
            socket, "register", group=group, member=member, birth=process_start_time()
        )
        return str(answer["witness"])
    except (CoordError, KeyError) as error:
        log.warning("%s/%s has no witness: %s", group, member, error)
        return ""


async def register_child(socket: str, witness: str, pid: int) -> None:
    """From now on the witness waits for this process's end, too. Raises CoordError."""
    await ask(socket, "entrust", witness=witness, pid=pid, birth=process_start_time(pid))
