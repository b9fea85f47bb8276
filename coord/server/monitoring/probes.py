"""The leader's own look at members' addresses, for groups that ask for it.

What it sees is shown in the member list and told with a failover ("no heartbeat for 3030 ms; tcp
10.0.0.5:9001 refused"): that is what somebody on call wants to know first. It never moves anything.
A probe tells of the path between two machines, and that says nothing about what the member believes
of itself; only the end of its lease does.
"""

import asyncio
import logging
import re
import socket
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from coord.core.events import Event, GroupChanged
from coord.core.ids import GroupName, Handle
from coord.core.planning.ranking import Probe
from coord.core.state import Session
from coord.node.port import Coordinator
from coord.wire.addresses import split_address

log = logging.getLogger("coord.server.prober")

LOOK_EVERY_S: Final = 0.25
USUALLY_MS: Final = 10_000
"""Between two looks at a member that sends its heartbeats."""
SILENT_MS: Final = 1_000
"""Between two looks at one that is silent."""
AT_ONCE: Final = 32
"""Probes under way; the next ones wait for their turn."""
TIMEOUT_MS: Final = 1_000


def between_ms(silent_ms: int, lease_ms: int) -> int:
    """How old the last look at a member may be."""
    # A heartbeat comes every third of the lease: one that is late makes the next look urgent. What
    # was seen before may be from when the member still lived, and would be told as evidence.
    late_ms = silent_ms - lease_ms * 2 // 5
    return USUALLY_MS if late_ms <= 0 else min(late_ms, SILENT_MS)


class Prober:
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._groups: tuple[GroupName, ...] | None = None
        """Those that ask for probes; None: to be looked up."""
        self._looked_s: dict[Handle, float] = {}
        self._looking: dict[Handle, asyncio.Task[None]] = {}

    async def run(self) -> None:
        """Until cancelled."""
        stop = self._coordinator.subscribe(self._hear)
        try:
            while True:
                try:
                    self.look()
                except Exception:
                    log.exception("members' addresses could not be looked at")
                await asyncio.sleep(LOOK_EVERY_S)
        finally:
            stop()
            for task in self._looking.values():
                task.cancel()

    def _hear(self, events: Sequence[Event]) -> None:
        # Without events the state has jumped ahead.
        if not events or any(isinstance(event, GroupChanged) for event in events):
            self._groups = None

    def look(self) -> None:
        """Begins the probes that are due."""
        if not self._coordinator.leading:
            self._looked_s.clear()
            return
        state = self._coordinator.state
        if self._groups is None:
            self._groups = tuple(g.name for g in state.groups.values() if g.spec.probe)
            self._looked_s = {h: at for h, at in self._looked_s.items() if h in state.sessions}
        now_s = asyncio.get_running_loop().time()
        for name in self._groups:
            group = state.groups.get(name)
            for member in state.members.get(name, {}).values():
                session = state.sessions.get(member.session)
                if group is None or session is None or not session.address:
                    continue
                if len(self._looking) >= AT_ONCE:
                    return
                if self._is_due(session, now_s):
                    self._looked_s[session.handle] = now_s
                    task = asyncio.create_task(self._probe(session, group.spec.probe))
                    self._looking[session.handle] = task

    def _is_due(self, session: Session, now_s: float) -> bool:
        if session.handle in self._looking:
            return False
        facts = self._coordinator.facts(session.handle)
        since_s = now_s - self._looked_s.get(session.handle, -USUALLY_MS)
        return since_s * 1000 >= between_ms(facts.silent_ms if facts else 0, session.ttl_ms)

    async def _probe(self, session: Session, how: str) -> None:
        try:
            well, told = await look_at(session.address, how, TIMEOUT_MS)
            self._coordinator.record_probe(session.handle, Probe(well, told))
        finally:
            del self._looking[session.handle]


ANSWER_MAX: Final = 4096
"""Bytes read of a page's answer: its first line is all that counts."""

Look = Callable[[str, int], Coroutine[Any, Any, str]]
"""Returns what was seen of host and port; raises OSError, or _Unwell."""


class _Unwell(Exception):
    """It answered, but not well."""


async def look_at(address: str, how: str, timeout_ms: int) -> tuple[bool, str]:
    """(well, what was seen). `how` as in `GroupSpec.probe`. Never raises."""
    kind, _, path = how.partition(":")
    try:
        host, port = split_address(address)
    except ValueError:
        return False, f"{kind}: the address '{address[:60]}' is not HOST:PORT"
    looks: dict[str, Look] = {
        "tcp": _tcp,
        "ping": _ping,
        "grpc": _grpc,
        "http": lambda host, port: _http(host, port, path or "/"),
    }
    where = f"{kind} {host if kind == 'ping' else address}{path}"
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            return True, f"{where} {await looks[kind](host, port)}"
    except TimeoutError:
        return False, f"{where} does not answer within {timeout_ms} ms"
    except ConnectionRefusedError:
        return False, f"{where} refused"
    except socket.gaierror:
        return False, f"{where}: no such host"
    except (OSError, _Unwell) as error:
        why = error.strerror if isinstance(error, OSError) else str(error)
        return False, f"{where}: {(why or str(error)).lower()}"


async def _tcp(host: str, port: int) -> str:
    _, writer = await asyncio.open_connection(host, port)
    writer.close()
    return "answers"


async def _ping(host: str, port: int) -> str:
    try:
        process = await asyncio.create_subprocess_exec(
            *("ping", "-n", "-c", "1", "-W", "1", host),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )
    except FileNotFoundError:
        raise _Unwell("this node has no ping program") from None
    try:
        code = await process.wait()
    except asyncio.CancelledError:
        process.kill()
        raise
    if code:
        raise _Unwell("no answer")
    return "answers"


async def _http(host: str, port: int, path: str) -> str:
    reader, writer = await asyncio.open_connection(host, port)
    try:
        head = (
            f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nUser-Agent: coord\r\n\r\n"
        )
        writer.write(head.encode())
        line = (await reader.read(ANSWER_MAX)).split(b"\r\n")[0].decode(errors="replace")
    finally:
        writer.close()
    words = line.split(maxsplit=2)
    if len(words) < 2 or not words[0].startswith("HTTP/") or not re.fullmatch("[0-9]{3}", words[1]):
        raise _Unwell("what answers does not speak HTTP")
    if not 200 <= int(words[1]) < 400:
        raise _Unwell(f"status {words[1]}")
    return f"answers {words[1]}"


async def _grpc(host: str, port: int) -> str:
    # With a scheme, so that a host named "unix" is not taken for one.
    target = f"dns:///[{host}]:{port}" if ":" in host else f"dns:///{host}:{port}"
    async with grpc.aio.insecure_channel(target) as channel:
        try:
            answer = await health_pb2_grpc.HealthStub(channel).Check(
                health_pb2.HealthCheckRequest()
            )
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNAVAILABLE:
                raise ConnectionRefusedError from None
            raise _Unwell(f"health check failed ({error.code().name})") from None
    names = {number: name for name, number in health_pb2.HealthCheckResponse.ServingStatus.items()}
    status = names.get(answer.status, answer.status)
    if answer.status != health_pb2.HealthCheckResponse.SERVING:
        raise _Unwell(f"says {status}")
    return f"says {status}"
