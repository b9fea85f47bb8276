"""What callers behind the router see of switchovers, crashes and lost hosts, beside Patroni.

It needs root, for a private network in which a host can vanish. --rounds is the number of
switchovers; the other events, and all of Patroni's, are a quarter as many. After a step fails, the
others still run, and `failed_parts` names it.
"""

import asyncio
import random
import time
import traceback
from collections.abc import Mapping
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from typing import Any

import grpc

from coord.errors import ConfigError
from tools.bench.programs import find_or_unpack
from tools.bench.report import Row, format_number, format_rows, print_progress
from tools.bench.routed import throughput
from tools.bench.routed.callers import (
    REQUESTS_PER_S,
    WITHOUT_PAUSES,
    BusyCaller,
    Callers,
    Fault,
    Request,
    count_sessions,
    longest_outage_ms,
    summarize,
)
from tools.bench.routed.hosts import enter_private_network, unreachable
from tools.bench.routed.services import (
    PLACES,
    CoordService,
    Database,
    GrpcService,
    HttpService,
    MariaDbService,
    PatroniService,
    PooledPostgresService,
    PostgresService,
    Service,
    TunedPatroniService,
)
from tools.bench.systems.patroni import cluster as patroni
from tools.polling import eventually

SERVICES: dict[str, type[Service]] = {
    "http": HttpService,
    "grpc": GrpcService,
    "postgres_sessions": PostgresService,
    "mysql": MariaDbService,
    "postgres": PooledPostgresService,
    "patroni": PatroniService,
    "patroni_tuned": TunedPatroniService,
}
EVENTS = ("switchover", "crash", "host_loss")
THROUGHPUT = "throughput"
RECOVERY_S = 150
BUSY_S = 4
LOG_CHARACTERS = 30_000
BUSY = "without_pauses"
TITLES = {
    "http": "coord, HTTP",
    "grpc": "coord, gRPC",
    "postgres_sessions": "coord, PostgreSQL",
    "mysql": "coord, MariaDB",
    "postgres": "coord, PostgreSQL with pooling",
    "patroni": "Patroni",
    "patroni_tuned": "Patroni, tuned",
}
COLUMNS = {
    "events": "times",
    "requests": "requests",
    "failed": "failed",
    "in_flight": "in flight",
    "failed_not_in_flight": "failed, not in flight",
    "longest_ms": "longest wait, ms",
    "executed_twice": "executed twice",
    "lost": "lost",
}
SESSION_COLUMNS = {
    "requests": "transactions",
    "failed_to_connect": "failed to connect",
    "closed_sessions": "closed sessions",
    "closed_idle": "closed while idle",
    "cut_transactions": "cut",
    "lost": "lost",
}


async def wait_until_served(callers: Callers, since_s: float) -> None:
    try:
        await eventually(
            partial(callers.served_since, since_s), timeout_s=RECOVERY_S, interval_s=0.1
        )
    except Exception as error:
        recent_s = time.monotonic() - RECOVERY_S
        served = sum(one.done_s > recent_s and not one.error for one in callers.requests)
        error.add_note(f"{served / RECOVERY_S:.0f} of {REQUESTS_PER_S} requests/s were served")
        raise


async def switch_over(service: Service, busy: list[BusyCaller]) -> None:
    """A move waits for its standby, which the busy callers can outrun. They then stop."""
    for caller in busy:
        asyncio.get_running_loop().call_later(BUSY_S, caller.stopped.set)
    async with asyncio.timeout(RECOVERY_S):
        while True:
            try:
                return await service.switchover()
            except grpc.aio.AioRpcError as error:
                if error.code() != grpc.StatusCode.FAILED_PRECONDITION:
                    raise
                print_progress(f"asking again: {error.details()}")
                await asyncio.sleep(1)


async def cause_event(
    service: Service, event: str, callers: Callers, busy: list[BusyCaller]
) -> Fault:
    """Return after the callers are served again, and the former primary is restarted."""
    primary = await service.wait_until_healthy()
    await wait_until_served(callers, 0)
    # Vary the point in the heartbeat interval, and in that of Patroni's and HAProxy's checks.
    await asyncio.sleep(random.uniform(0, service.interval_s))
    with ExitStack() as stack:
        for caller in busy:
            caller.start()
            stack.callback(caller.join)
            stack.callback(caller.stopped.set)
        await eventually(lambda: all(one.requests for one in busy))
        from_s = time.monotonic()
        if event == "crash":
            service.crash(primary)
        elif event == "host_loss":
            stack.enter_context(unreachable(PLACES[primary].address))
        fault = Fault(from_s, time.monotonic())
        if event == "host_loss":
            await service.kill_host(primary)
        elif event == "switchover":
            await switch_over(service, busy)
        await wait_until_served(callers, time.monotonic())
    if event != "switchover":
        await service.restart(primary)
    return fault


async def measure_event(service: Service, event: str, times: int) -> dict[str, object]:
    connect, planned = partial(service.connect, service.port), event == "switchover"
    sessions = isinstance(service, Database) and service.sessions
    faults: list[Fault] = []
    busy_requests: list[Request] = []
    with Callers(connect, service.new_every) as callers:
        for _ in range(times):
            busy = [BusyCaller(connect) for _ in range(WITHOUT_PAUSES) if sessions and planned]
            faults.append(await cause_event(service, event, callers, busy))
            busy_requests += [request for one in busy for request in one.requests]
        await service.wait_until_healthy()
        await wait_until_served(callers, time.monotonic())
    executed = await service.executed()

    def count(requests: list[Request]) -> dict[str, object]:
        counts = summarize(requests, faults, executed, planned=planned)
        if not planned:
            counts["outage_ms"] = longest_outage_ms(requests, faults)
        return {**counts, **count_sessions(requests)} if sessions else counts

    return count(callers.requests) | ({BUSY: count(busy_requests)} if busy_requests else {})


def print_logs(service: Service | None) -> None:
    """They are deleted with the service."""
    if folder := getattr(service, "folder", None):
        for log in (*folder.glob("*.log"), *folder.glob("*/log")):
            print_progress(f"{log}:\n{log.read_text(errors='replace')[-LOG_CHARACTERS:]}")


async def measure_service(name: str, steps: list[str], rounds: int, quick: bool) -> dict[str, Any]:
    """A step that fails is left out, and the next one gets new servers."""
    result: dict[str, Any] = {"lease_ms": 1000 * SERVICES[name].lease_s}
    service = None
    async with AsyncExitStack() as stack:
        for step in steps:
            try:
                if service is None:
                    service = SERVICES[name]()
                    await service.start(stack)
                started_s = time.monotonic()
                if not isinstance(service, CoordService) or step in ("crash", "host_loss"):
                    result[step] = await measure_event(service, step, -(-rounds // 4))
                elif step == THROUGHPUT:
                    result[step] = await throughput.compare(service, quick=quick)
                else:
                    result[step] = await measure_event(service, step, rounds)
                took_s = time.monotonic() - started_s
                print_progress(f"{name}: {step}, {took_s:.0f} s: {result[step]}")
                counts = result[step]
                if (
                    BUSY in counts
                    and isinstance(service, CoordService)
                    and any(one["cut_transactions"] for one in (counts, counts[BUSY]))
                ):
                    print_logs(service)
            except Exception:
                print_progress(f"{name}: {step} failed: {traceback.format_exc()}")
                print_logs(service)
                await stack.aclose()
                service = None
    return result


async def measure(quick: bool, rounds: int = 0, only: str = "") -> dict[str, Any]:
    chosen, parts = set(filter(None, only.split(","))), (THROUGHPUT, *EVENTS)
    if unknown := chosen - {*SERVICES, *parts}:
        choices = ", ".join([*SERVICES, *parts])
        raise ConfigError(f"unknown part: {', '.join(unknown)}; choose from {choices}")
    wanted = [part for part in parts if part in chosen] or parts
    rounds = rounds or (4 if quick else 20)
    names = [name for name in SERVICES if name in chosen] or list(SERVICES)
    # Nothing can be downloaded in the private network.
    for name in names:
        if issubclass(SERVICES[name], PatroniService):
            patroni.install()
        if name in throughput.GENERATORS and THROUGHPUT in wanted:
            find_or_unpack(*throughput.GENERATORS[name])
    enter_private_network()
    results: dict[str, Any] = {}
    failed = []
    for name in names:
        has_router = issubclass(SERVICES[name], CoordService)
        steps = [step for step in wanted if has_router or step != THROUGHPUT]
        results[name] = await measure_service(name, steps, rounds, quick)
        failed += [f"{name},{step}" for step in steps if step not in results[name]]
    return results | ({"failed_parts": failed} if failed else {})


def format_events(results: Mapping[str, Any]) -> str:
    lines = [["service", "event", *COLUMNS.values()]]
    for name, title in TITLES.items():
        result = results.get(name, {})
        for index, event in enumerate(event for event in EVENTS if event in result):
            cells = (format_number(result[event][key]) for key in COLUMNS)
            lines.append(["" if index else title, event.replace("_", " "), *cells])
    return format_rows(lines)


def format_host_loss(results: Mapping[str, Any]) -> str:
    columns = {
        "events": "hosts lost",
        "outage_ms": "longest outage, ms",
        **{key: COLUMNS[key] for key in ("longest_ms", "requests", "failed", "lost")},
    }
    lines = [["service", *columns.values()]]
    for name in ("postgres_sessions", "mysql"):
        if one := results.get(name, {}).get("host_loss"):
            lines.append([TITLES[name], *(format_number(one[key]) for key in columns)])
    return format_rows(lines)


def format_sessions(results: Mapping[str, Any]) -> str:
    lines = [["service", "callers", *SESSION_COLUMNS.values()]]
    for name, title in TITLES.items():
        if BUSY in (result := results.get(name, {}).get("switchover", {})):
            for *heads, one in ((title, "on a schedule", result), ("", "no pauses", result[BUSY])):
                lines.append([*heads, *(format_number(one[key]) for key in SESSION_COLUMNS)])
    return format_rows(lines)


def format_throughput(results: Mapping[str, Any]) -> str:
    plain, static = "proxy with its defaults", "proxy with the router's settings"
    lines = [["service", "router, requests/s", plain, "ratio", static, "ratio"]]
    rows = {
        "": ("router_per_s", "plain_per_s", "plain_ratio", "static_per_s", "ratio"),
        " with `--reuse-connections`": ("reuse_per_s", "plain_per_s", "reuse_ratio", "", ""),
    }
    for name, title in TITLES.items():
        one = results.get(name, {}).get(THROUGHPUT, {})
        for suffix, keys in rows.items():
            if keys[0] in one:
                cells = (Row("", key).format_cell(one, None) for key in keys)
                lines.append([title + suffix, *cells])
    return format_rows(lines)


def format_table(results: Mapping[str, Any]) -> str:
    tables = (format_events, format_host_loss, format_sessions, format_throughput)
    return "\n\n".join(one(results) for one in tables)
