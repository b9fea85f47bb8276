"""One look at an address: does a machine answer, a port, a page, a gRPC health service?"""

import asyncio
import re
import socket
from collections.abc import Callable, Coroutine
from typing import Any, Final

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from coord.wire.addresses import split_address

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
