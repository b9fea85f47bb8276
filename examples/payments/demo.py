"""Run a payment service, switch it over, then kill its primary, the Raft leader, and both."""

import argparse
import asyncio
import json
import shutil
import signal
import sys
import tempfile
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from coord.errors import ConfigError, CoordError
from coord.router.child import find_program
from tools.harness.ownership import vacancy_ms
from tools.harness.payments import GATEWAYS, LEASE_MS, Accounts, PaymentService
from tools.harness.timeline import DEAD, LEADER, PRIMARY, STANDBY, Timeline

PAUSE_S = 2.5
"""The pause after a kill: long enough to show that payments continue and to notice a late loss."""
FRAME_S = 0.1
NO_HAPROXY = (
    "HAProxy is not installed (on Debian: the package haproxy), so there is no router. The callers "
    "find the primary with coord's SDK instead, and retry failed requests."
)
SWITCHOVER = "switchover"
KILLS = {
    "primary": "the primary is killed",
    "leader": "the Raft leader is killed",
    "primary+leader": "both are killed",
}


@dataclass(frozen=True, slots=True)
class Failover:
    cause: str
    delay_ms: int
    """The time without a primary."""
    failed: int
    """The callers' failed requests."""
    longest_ms: int
    """The longest that a caller waited for an answer."""
    lease_ms: int = LEASE_MS


async def measure(service: PaymentService, timeline: Timeline, cause: str) -> Failover:
    """Cause one failover, and let payments go on for a while after it."""
    at_ns, first = time.monotonic_ns(), len(service.calls)
    if cause == SWITCHOVER:
        await switch_over(service, timeline)
    else:
        await kill_and_restart(service, timeline, cause)
    await asyncio.sleep(PAUSE_S)
    await service.wait_until_healthy()
    until_ns = (await service.wait_for_primary()).claim.to_ns
    claims = [claim for own in service.claims().values() for claim in own]
    calls = service.calls[first:]
    return Failover(
        cause,
        delay_ms=round(vacancy_ms(claims, at_ns, until_ns)),
        failed=sum(call.failed for call in calls),
        longest_ms=round(max(call.wait_ms for call in calls)),
    )


async def switch_over(service: PaymentService, timeline: Timeline) -> None:
    old = await service.wait_for_primary()
    timeline.log(f"switchover from {old.gateway}")
    await service.switchover()
    new = await service.wait_for_primary(after_term=old.claim.term)
    timeline.log(f"{new.gateway} is primary, term {new.claim.term}")


async def kill_and_restart(service: PaymentService, timeline: Timeline, cause: str) -> None:
    """Kill the processes for `cause`, wait for a primary, and restart them."""
    old, leader = await service.wait_for_primary(), await service.cluster.leader()
    gateway = old.gateway if "primary" in cause else ""
    node = leader if "leader" in cause else ""
    victims = [name for name in (gateway, node) if name]
    roles = {gateway: "the primary", node: "the Raft leader"}
    timeline.log("SIGKILL for " + " and ".join(f"{name} ({roles[name]})" for name in victims))
    at_ns = time.monotonic_ns()
    await asyncio.gather(
        *([service.kill_gateway(gateway)] if gateway else []),
        *([service.cluster.kill(node)] if node else []),
    )
    new = await service.wait_for_primary()
    if node:
        timeline.log(f"{await service.cluster.leader()} is the new Raft leader")
    if new.claim.term != old.claim.term:
        after_ms = (new.claim.from_ns - at_ns) / 1e6
        timeline.log(
            f"{new.gateway} is primary, term {new.claim.term}: {after_ms:.0f} ms after the kill"
        )
    else:
        timeline.log(f"{new.gateway} is still primary: leases do not depend on a single node")
    if gateway:
        await service.start_gateway(gateway)
    if node:
        await service.cluster.start(node)
    timeline.log(f"{' and '.join(victims)} restarted")


async def draw(service: PaymentService, timeline: Timeline) -> None:
    """Update the timeline until cancelled."""
    seen, leader = 0, ""
    for frame in range(sys.maxsize):
        if frame % 5 == 0:
            with suppress(Exception):  # there may be no leader now
                leader = await service.cluster.leader(timeout_s=FRAME_S)
        primary = service.primary()
        marks = {name: STANDBY if service.alive(name) else DEAD for name in GATEWAYS}
        if primary:
            marks[primary.gateway] = PRIMARY
        for node in service.cluster.nodes.values():
            marks[node.name] = LEADER if node.name == leader else STANDBY
            if not node.running:
                marks[node.name] = DEAD
        timeline.record(marks, len(service.acknowledged) - seen)
        seen = len(service.acknowledged)
        await asyncio.sleep(FRAME_S)


async def run_failovers(service: PaymentService, timeline: Timeline) -> list[Failover]:
    primary = await service.wait_for_primary()
    timeline.log(f"{primary.gateway} is primary, term {primary.claim.term}; customers pay")
    await service.start_clients()
    drawing = asyncio.create_task(draw(service, timeline))
    try:
        await asyncio.sleep(PAUSE_S)
        failovers = [await measure(service, timeline, cause) for cause in (SWITCHOVER, *KILLS)]
        await service.stop_clients()
        return failovers
    finally:
        drawing.cancel()
        timeline.close()


def format_table(failovers: list[Failover], accounts: Accounts, overlaps: int) -> str:
    rows = [(f"with a lease of {LEASE_MS} ms", "no primary", "failed requests", "longest wait")]
    for one in failovers:
        event = KILLS.get(one.cause, one.cause)
        rows.append((event, f"{one.delay_ms} ms", str(one.failed), f"{one.longest_ms} ms"))
    lines = ["{:<28}{:>12}{:>18}{:>15}".format(*row) for row in rows]
    totals = [
        ("payments acknowledged", accounts.acknowledged),
        ("lost", accounts.lost),
        ("duplicated", accounts.duplicated),
        ("overlapping primaries", overlaps),
    ]
    return "\n".join(["", *lines, "", *(f"{name:<28}{number:>12}" for name, number in totals)])


def has_haproxy() -> bool:
    try:
        find_program("haproxy")
    except ConfigError:
        return False
    return True


async def run_demo(folder: Path, *, as_json: bool, keep: bool) -> bool:
    """Return True if no payment was lost or duplicated and no primaries overlapped."""
    timeline = Timeline(["n1", "n2", "n3", *GATEWAYS], "payments/s", silent=as_json)
    timeline.log("starting three coord nodes and three payment gateways")
    async with PaymentService(folder) as service:
        if routed := has_haproxy():
            timeline.log("starting a router: the callers are plain HTTP clients that never retry")
            await service.start_router()
        else:
            print(NO_HAPROXY, file=sys.stderr)
        failovers = await run_failovers(service, timeline)
        accounts, overlaps = service.accounts(), service.overlaps()
        if as_json:
            result = {
                "failovers": [asdict(one) for one in failovers if one.cause in KILLS],
                "switchover": asdict(failovers[0]),
                "callers": {
                    "router": routed,
                    "failed": sum(call.failed for call in service.calls),
                    "longest_ms": round(max(call.wait_ms for call in service.calls)),
                },
                "payments": accounts._asdict(),
                "overlaps": overlaps,
            }
            print(json.dumps(result), flush=True)
        else:
            print(format_table(failovers, accounts, overlaps), flush=True)
        if keep:
            dashboard = f"http://{service.cluster.nodes['n1'].http}/"
            print(f"\nstill running; dashboard: {dashboard}   Ctrl-C stops it", file=sys.stderr)
            await asyncio.Event().wait()
    return not (accounts.lost or accounts.duplicated or overlaps)


async def run_until_signal(folder: Path, *, as_json: bool, keep: bool) -> bool:
    """Turn signals into cancellation, so that the `finally` blocks stop all processes."""
    running = asyncio.current_task()
    assert running is not None
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, running.cancel)
    return await run_demo(folder, as_json=as_json, keep=keep)


def main() -> None:
    parser = argparse.ArgumentParser(prog="./scripts/demo", description=__doc__)
    parser.add_argument("--json", action="store_true", help="print only the result, as JSON")
    parser.add_argument("--keep", action="store_true", help="leave everything running at the end")
    args = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="coord-demo-"))
    try:
        passed = asyncio.run(run_until_signal(folder, as_json=args.json, keep=args.keep))
    except asyncio.CancelledError:
        passed = args.keep
    except (CoordError, TimeoutError) as error:
        sys.exit(f"the demo failed: {error!r}\nall logs are in {folder}")
    shutil.rmtree(folder)
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
