"""Probes members' addresses from the leader (ping, TCP, HTTP or gRPC), if their group enables it.

The result appears in the member list and in the evidence of a failover ("no heartbeat for 3030 ms;
tcp 10.0.0.5:9001 refused"), to help with diagnosis. It never triggers a failover. A probe tests
only the path between two machines: an unreachable member may still act as primary until its lease
expires.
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
from coord.core.planning.ranking import ProbeResult
from coord.core.state import Session
from coord.net.addresses import validate_address
from coord.node.interface import Coordinator
from coord.system.polling import pause
from coord.system.shortage import Attempt
from coord.system.timeouts import scaled

log = logging.getLogger(__name__)

POLL_INTERVAL_S: Final = 0.25
IDLE_INTERVAL_S: Final = 1.0
"""The same while no group has probes."""
INTERVAL_MS: Final = 10_000
"""The interval between probes of a member whose heartbeats arrive."""
SILENT_INTERVAL_MS: Final = 1_000
"""The interval between probes of a member whose heartbeats are overdue."""
CONCURRENT_MAX: Final = 32
"""Probes in progress. Further probes wait."""
TIMEOUT_MS: Final = 1_000


def probe_interval_ms(silent_ms: int, lease_ms: int) -> int:
    """The maximum age of a member's last probe."""
    # Heartbeats arrive every third of the lease. Once one is late, probe at once: an older result
    # may predate the failure and would be misleading as evidence.
    late_ms = silent_ms - lease_ms * 2 // 5
    return INTERVAL_MS if late_ms <= 0 else min(late_ms, SILENT_INTERVAL_MS)


class Prober:
    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._groups: tuple[GroupName, ...] | None = None
        """The groups that enable probes. None: must be recomputed."""
        self._probed_s: dict[Handle, float] = {}
        self._running: dict[Handle, asyncio.Task[None]] = {}

    async def run(self) -> None:
        """Runs until cancelled."""
        unsubscribe = self._coordinator.subscribe(self._on_events)
        try:
            while True:
                try:
                    self.start_due_probes()
                except Exception:
                    log.exception("could not start the address probes")
                await pause(scaled(POLL_INTERVAL_S if self._groups else IDLE_INTERVAL_S))
        finally:
            unsubscribe()
            for task in self._running.values():
                task.cancel()

    def _on_events(self, events: Sequence[Event]) -> None:
        # An empty batch means that a snapshot was installed.
        if not events or any(isinstance(event, GroupChanged) for event in events):
            self._groups = None

    def start_due_probes(self) -> None:
        """Does nothing unless this node is the leader."""
        state = self._coordinator.state
        if self._groups is None:
            self._groups = tuple(g.name for g in state.permanent_groups().values() if g.spec.probe)
            self._probed_s = {h: at for h, at in self._probed_s.items() if h in state.sessions}
        if not self._coordinator.leading:
            self._probed_s.clear()
            return
        now_s = asyncio.get_running_loop().time()
        for name in self._groups:
            group = state.groups.get(name)
            for member in state.members.get(name, {}).values():
                session = state.sessions.get(member.session)
                if group is None or session is None or not session.address:
                    continue
                if len(self._running) >= CONCURRENT_MAX:
                    return
                if self._is_due(session, now_s):
                    self._probed_s[session.handle] = now_s
                    task = asyncio.create_task(self._probe(session, group.spec.probe))
                    self._running[session.handle] = task

    def _is_due(self, session: Session, now_s: float) -> bool:
        if session.handle in self._running:
            return False
        facts = self._coordinator.facts(session.handle)
        since_s = now_s - self._probed_s.get(session.handle, -INTERVAL_MS)
        return since_s * 1000 >= probe_interval_ms(facts.silent_ms if facts else 0, session.ttl_ms)

    async def _probe(self, session: Session, spec: str) -> None:
        try:
            attempt = Attempt()
            healthy, result = await probe_address(session.address, spec, TIMEOUT_MS)
            if healthy or not attempt.shortage():
                self._coordinator.record_probe(session.handle, ProbeResult(healthy, result))
        finally:
            del self._running[session.handle]


RESPONSE_BYTES_MAX: Final = 4096
"""Bytes read from an HTTP response. Only the status line is used."""

ProbeFunction = Callable[[str, int], Coroutine[Any, Any, str]]
"""Takes a host and port and describes the result. Raises OSError or _ProbeFailed."""


class _ProbeFailed(Exception):
    """The target is unhealthy, or the probe could not run."""


async def probe_address(address: str, spec: str, timeout_ms: int) -> tuple[bool, str]:
    """Returns (healthy, description). `spec` is a `GroupSpec.probe` value. Never raises."""
    kind, _, path = spec.partition(":")
    try:
        host, port = validate_address(address)
    except ValueError:
        return False, f"{kind}: the address '{address[:60]}' is not HOST:PORT"
    probes: dict[str, ProbeFunction] = {
        "tcp": _probe_tcp,
        "ping": _probe_ping,
        "grpc": _probe_grpc,
        "http": lambda host, port: _probe_http(host, port, path or "/"),
    }
    target = f"{kind} {host if kind == 'ping' else address}{path}"
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            return True, f"{target} {await probes[kind](host, port)}"
    except TimeoutError:
        return False, f"{target} does not answer within {timeout_ms} ms"
    except ConnectionRefusedError:
        return False, f"{target} refused"
    except socket.gaierror:
        return False, f"{target}: no such host"
    except (OSError, _ProbeFailed) as error:
        reason = error.strerror if isinstance(error, OSError) else str(error)
        return False, f"{target}: {(reason or str(error)).lower()}"


async def _probe_tcp(host: str, port: int) -> str:
    _, writer = await asyncio.open_connection(host, port)
    writer.close()
    return "answers"


async def _probe_ping(host: str, port: int) -> str:
    try:
        process = await asyncio.create_subprocess_exec(
            *("ping", "-n", "-c", "1", "-W", "1", host),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )
    except FileNotFoundError:
        raise _ProbeFailed("this node has no ping program") from None
    try:
        code = await process.wait()
    except asyncio.CancelledError:
        process.kill()
        raise
    if code:
        raise _ProbeFailed("no answer")
    return "answers"


async def _probe_http(host: str, port: int, path: str) -> str:
    reader, writer = await asyncio.open_connection(host, port)
    try:
        name = f"[{host}]" if ":" in host else host
        head = (
            f"GET {path} HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\nUser-Agent: coord\r\n\r\n"
        )
        writer.write(head.encode())
        line = (await reader.read(RESPONSE_BYTES_MAX)).split(b"\r\n")[0].decode(errors="replace")
    finally:
        writer.close()
    parts = line.split(maxsplit=2)
    if len(parts) < 2 or not parts[0].startswith("HTTP/") or not re.fullmatch("[0-9]{3}", parts[1]):
        raise _ProbeFailed("the response is not HTTP")
    if not 200 <= int(parts[1]) < 400:
        raise _ProbeFailed(f"status {parts[1]}")
    return f"answers {parts[1]}"


async def _probe_grpc(host: str, port: int) -> str:
    # With a scheme, so that a host named "unix" is not taken for one.
    target = f"dns:///[{host}]:{port}" if ":" in host else f"dns:///{host}:{port}"
    async with grpc.aio.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
        try:
            response = await health_pb2_grpc.HealthStub(channel).Check(
                health_pb2.HealthCheckRequest()
            )
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNAVAILABLE:
                raise ConnectionRefusedError from None
            raise _ProbeFailed(f"health check failed ({error.code().name})") from None
    names = {number: name for name, number in health_pb2.HealthCheckResponse.ServingStatus.items()}
    status = names.get(response.status, response.status)
    if response.status != health_pb2.HealthCheckResponse.SERVING:
        raise _ProbeFailed(f"reports {status}")
    return f"reports {status}"
