"""Run a payment service, and kill its primary, then the Raft leader, then both at once."""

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

from coord.errors import CoordError
from tools.harness.ownership import vacancy_ms
from tools.harness.payments import GATEWAYS, LEASE_MS, Accounts, PaymentService
from tools.harness.timeline import DEAD, LEADER, PRIMARY, STANDBY, Timeline

PAUSE_S = 2.5
"""The pause after a kill: long enough to show that payments continue and to notice a late loss."""
FRAME_S = 0.1
CAUSES = {
    "primary": "the primary",
    "leader": "the Raft leader",
    "primary+leader": "both at once",
}


@dataclass(frozen=True, slots=True)
class Failover:
    cause: str
    delay_ms: int
    """The time without a primary."""
    lease_ms: int = LEASE_MS


async def kill_and_recover(service: PaymentService, timeline: Timeline, cause: str) -> Failover:
    """Kill the processes for `cause`, measure the failover, and restart them."""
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
    await asyncio.sleep(PAUSE_S)
    await service.wait_until_healthy()
    timeline.log(f"{' and '.join(victims)} restarted and rejoined")
    until_ns = (await service.wait_for_primary()).claim.to_ns
    claims = [claim for own in service.claims().values() for claim in own]
    return Failover(cause, round(vacancy_ms(claims, at_ns, until_ns)))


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
        failovers = [await kill_and_recover(service, timeline, cause) for cause in CAUSES]
        await service.stop_clients()
        return failovers
    finally:
        drawing.cancel()
        timeline.close()


def format_table(failovers: list[Failover], accounts: Accounts, overlaps: int) -> str:
    rows = [("killed", "failover time", "lease"), *(
        (CAUSES[one.cause], f"{one.delay_ms} ms", f"{one.lease_ms} ms") for one in failovers
    )]  # fmt: skip
    lines = [f"{killed:<20}{delay:>24}{lease:>12}" for killed, delay, lease in rows]
    totals = [
        ("payments acknowledged", accounts.acknowledged),
        ("lost", accounts.lost),
        ("duplicated", accounts.duplicated),
        ("overlapping primaries", overlaps),
    ]
    return "\n".join(["", *lines, "", *(f"{name:<32}{number:>12}" for name, number in totals)])


async def run_demo(folder: Path, *, as_json: bool, keep: bool) -> bool:
    """Return True if no payment was lost or duplicated and no primaries overlapped."""
    timeline = Timeline(["n1", "n2", "n3", *GATEWAYS], "payments/s", silent=as_json)
    timeline.log("starting three coord nodes and three payment gateways")
    async with PaymentService(folder) as service:
        failovers = await run_failovers(service, timeline)
        accounts, overlaps = service.accounts(), service.overlaps()
        if as_json:
            result = {
                "failovers": [asdict(one) for one in failovers],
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
