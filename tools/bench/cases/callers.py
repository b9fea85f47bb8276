"""What callers behind the router see of switchovers, crashes and lost hosts, beside Patroni.

It needs root, for a private network in which a host can vanish. --rounds is the number of
switchovers; the other events, and all of Patroni's, are a quarter as many.
"""

import asyncio
import random
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, ExitStack
from typing import Any

from coord.errors import ConfigError
from tools.bench.report import format_number, format_rows, print_progress
from tools.bench.routed import throughput
from tools.bench.routed.callers import Callers, Fault, summarize
from tools.bench.routed.hosts import enter_private_network, unreachable
from tools.bench.routed.services import (
    PLACES,
    HttpService,
    PatroniService,
    PostgresService,
    Service,
)
from tools.bench.systems.patroni import cluster as patroni
from tools.polling import eventually

SERVICES: dict[str, type[Service]] = {
    "http": HttpService,
    "postgres": PostgresService,
    "patroni": PatroniService,
}
EVENTS = ("switchover", "crash", "host_loss")
THROUGHPUT = "throughput"
RECOVERY_S = 150
TITLES = {"http": "coord, HTTP", "postgres": "coord, PostgreSQL", "patroni": "Patroni"}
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


async def wait_until_served(callers: Callers) -> None:
    now_s = time.monotonic()
    await eventually(lambda: callers.served_since(now_s), timeout_s=RECOVERY_S, interval_s=0.1)


async def cause_event(service: Service, event: str, callers: Callers) -> Fault:
    """Return after the callers are served again, and the former primary is restarted."""
    primary = await service.wait_until_healthy()
    await wait_until_served(callers)
    # Vary the point in the heartbeat interval, and in that of Patroni's and HAProxy's checks.
    await asyncio.sleep(random.uniform(0, service.lease_s / 3))
    with ExitStack() as stack:
        from_s = time.monotonic()
        if event == "crash":
            service.crash(primary)
        elif event == "host_loss":
            stack.enter_context(unreachable(PLACES[primary].address))
        fault = Fault(from_s, time.monotonic())
        if event == "host_loss":
            await service.kill_host(primary)
        elif event == "switchover":
            await service.switchover()
        await wait_until_served(callers)
    if event != "switchover":
        await service.restart(primary)
    return fault


async def measure_event(service: Service, event: str, times: int) -> dict[str, object]:
    with Callers(service.connect, service.new_every) as callers:
        faults = [await cause_event(service, event, callers) for _ in range(times)]
        await service.wait_until_healthy()
        await wait_until_served(callers)
    executed = await service.executed()
    return summarize(callers.requests, faults, executed, planned=event == "switchover")


async def measure(quick: bool, rounds: int = 0, only: str = "") -> dict[str, Any]:
    chosen, parts = set(filter(None, only.split(","))), (*EVENTS, THROUGHPUT)
    if unknown := chosen - {*SERVICES, *parts}:
        choices = ", ".join([*SERVICES, *parts])
        raise ConfigError(f"unknown part: {', '.join(unknown)}; choose from {choices}")
    wanted = chosen & set(parts) or set(parts)
    rounds = rounds or (4 if quick else 20)
    names = [name for name in SERVICES if name in chosen] or list(SERVICES)
    # Nothing can be downloaded in the private network.
    if "patroni" in names:
        patroni.install()
    if "http" in names and THROUGHPUT in wanted:
        throughput.find_wrk()
    enter_private_network()
    results: dict[str, Any] = {}
    for name in names:
        service = SERVICES[name]()
        result: dict[str, Any] = {"lease_ms": 1000 * service.lease_s}
        async with AsyncExitStack() as stack:
            await service.start(stack)
            for event in (event for event in EVENTS if event in wanted):
                many = event == "switchover" and name != "patroni"
                result[event] = await measure_event(
                    service, event, rounds if many else -(-rounds // 4)
                )
                print_progress(f"{name}: {event}: {result[event]}")
            if THROUGHPUT in wanted and isinstance(service, HttpService | PostgresService):
                result[THROUGHPUT] = await throughput.compare(service, quick=quick)
                print_progress(f"{name}: {result[THROUGHPUT]}")
        results[name] = result
    return results


def format_events(results: Mapping[str, Any]) -> str:
    lines = [["service", "event", *COLUMNS.values()]]
    for name, result in results.items():
        for index, event in enumerate(event for event in EVENTS if event in result):
            cells = (format_number(result[event][key]) for key in COLUMNS)
            lines.append(["" if index else TITLES[name], event.replace("_", " "), *cells])
    return format_rows(lines)


def format_throughput(results: Mapping[str, Any]) -> str:
    columns = {
        "router_per_s": "router, requests/s",
        "static_per_s": "static proxy",
        "ratio": "ratio",
        "plain_per_s": "static proxy with its defaults",
        "plain_ratio": "ratio",
    }
    lines = [["service", *columns.values()]]
    for name, result in results.items():
        if one := result.get(THROUGHPUT):
            cells = (format_number(one[key]) for key in columns)
            lines.append([TITLES[name], *cells])
    return format_rows(lines)


def format_table(results: Mapping[str, Any]) -> str:
    return f"{format_events(results)}\n\n{format_throughput(results)}"
