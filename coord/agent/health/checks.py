"""Looking after a program from outside, as its users would."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

import grpc
import grpc.aio
from grpc_health.v1 import health_pb2, health_pb2_grpc

from coord.agent.config.member import About, Check, CheckKind
from coord.agent.process.guardian_client import GuardianClient

log = logging.getLogger(__name__)

STARTING_S = 0.05
"""Between looks at a program that is not well yet: whoever waits for it should not wait for the
interval as well."""
BODY_MAX = 1 << 20

Heard = Callable[[str, bool, str], object]


class Checks:
    """Runs the checks of one program, each in a task of its own."""

    def __init__(
        self,
        checks: tuple[Check, ...],
        processes: GuardianClient,
        heard: Heard,
        driver_check: Callable[[], Awaitable[str]] | None = None,
    ) -> None:
        """`heard`: name, whether it is good, and if not, why."""
        self._checks = checks
        self._processes = processes
        self._heard = heard
        self._driver_check = driver_check
        self._pid = 0
        self._host = self._begin(About.HOST)
        self._program: list[asyncio.Task[None]] = []

    def begin(self, pid: int) -> None:
        """The program was started."""
        self.end()
        self._pid = pid
        self._program = self._begin(About.PROGRAM)

    def end(self) -> None:
        """The program is gone, or shall go."""
        for task in self._program:
            task.cancel()
        self._program = []

    def close(self) -> None:
        for task in [*self._host, *self._program]:
            task.cancel()

    def _begin(self, about: About) -> list[asyncio.Task[None]]:
        return [
            asyncio.create_task(self._go_on(check))
            for check in self._checks
            if check.about == about
        ]

    async def _go_on(self, check: Check) -> None:
        passed = 0
        while True:
            try:
                async with asyncio.timeout(check.timeout_ms / 1000):
                    why = await self._look(check)
            except TimeoutError:
                why = f"no answer within {check.timeout_ms} ms"
            except Exception as error:
                why = str(error) or type(error).__name__
            passed = passed + 1 if not why else passed
            self._heard(check.name, not why, why)
            interval_s = check.interval_ms / 1000
            await asyncio.sleep(interval_s if passed >= check.rise else min(STARTING_S, interval_s))

    async def _look(self, check: Check) -> str:
        """What is wrong; nothing if all is well."""
        if check.by_driver and self._driver_check is not None:
            return await self._driver_check()
        match check.kind:
            case CheckKind.PROCESS:
                return "the process is stopped" if _stopped(self._pid) else ""
            case CheckKind.TCP:
                host, _, port = check.target[0].rpartition(":")
                _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
                writer.close()
                return ""
            case CheckKind.HTTP:
                return await _http(check)
            case CheckKind.GRPC:
                return await _grpc(check.target[0])
            case CheckKind.COMMAND:
                result = await self._processes.call(check.target, {})
            case CheckKind.PING:
                seconds = str(max(1, check.timeout_ms // 1000))
                ping = ("ping", "-n", "-q", "-c", "1", "-W", seconds, check.target[0])
                result = await self._processes.call(ping, {})
        return "" if result == "exit code 0" else result


def _stopped(pid: int) -> bool:
    stat = Path(f"/proc/{pid}/stat").read_bytes()
    return stat.rpartition(b")")[2].split()[0] in (b"T", b"t")


async def _http(check: Check) -> str:
    import aiohttp  # A tenth of a second to load, for those who need it.

    async with aiohttp.ClientSession() as http, http.get(check.target[0]) as answer:
        if answer.status >= 400 if not check.status else answer.status != check.status:
            return f"status {answer.status}"
        body = await answer.content.read(BODY_MAX) if check.body else b""
        return "" if check.body.encode() in body else f"'{check.body}' is not in the answer"


async def _grpc(address: str) -> str:
    async with grpc.aio.insecure_channel(address) as channel:
        try:
            answer = await health_pb2_grpc.HealthStub(channel).Check(
                health_pb2.HealthCheckRequest()
            )
        except grpc.aio.AioRpcError as error:
            return error.details() or error.code().name
    serving = answer.status == health_pb2.HealthCheckResponse.SERVING
    return "" if serving else health_pb2.HealthCheckResponse.ServingStatus.Name(answer.status)
