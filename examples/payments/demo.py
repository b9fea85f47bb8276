"""Kills what can be killed, while customers pay: the primary, coord's leader, and both at once."""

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
from tools.harness.payments import GATEWAYS, LEASE_MS, Accounts, Stage
from tools.harness.timeline import DEAD, LEADER, PRIMARY, STANDBY, Picture

CALM_S = 2.5
"""Between two blows: long enough to see that all goes on, and to notice a role lost late."""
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
    """How long nobody was primary."""
    lease_ms: int = LEASE_MS


async def strike(stage: Stage, picture: Picture, cause: str) -> Failover:
    """Kills, watches what happens, and brings the dead back."""
    reign, leader = await stage.reign(), await stage.cluster.leader()
    gateway = reign.gateway if "primary" in cause else ""
    node = leader if "leader" in cause else ""
    victims = [name for name in (gateway, node) if name]
    roles = {gateway: "the primary", node: "the Raft leader"}
    picture.tell("SIGKILL for " + " and ".join(f"{name} ({roles[name]})" for name in victims))
    at_ns = time.monotonic_ns()
    await asyncio.gather(
        *([stage.kill_gateway(gateway)] if gateway else []),
        *([stage.cluster.kill(node)] if node else []),
    )
    heir = await stage.reign()
    if node:
        picture.tell(f"{await stage.cluster.leader()} is the new Raft leader")
    if heir.claim.term != reign.claim.term:
        after_ms = (heir.claim.from_ns - at_ns) / 1e6
        picture.tell(
            f"{heir.gateway} is primary, term {heir.claim.term}: {after_ms:.0f} ms after the kill"
        )
    else:
        picture.tell(f"{heir.gateway} is still primary: no lease hangs on a single node")
    if gateway:
        await stage.start_gateway(gateway)
    if node:
        await stage.cluster.start(node)
    await asyncio.sleep(CALM_S)
    await stage.complete()
    picture.tell(f"{' and '.join(victims)} came back, to stand by")
    until_ns = (await stage.reign()).claim.to_ns
    claims = [claim for own in stage.claims().values() for claim in own]
    return Failover(cause, round(vacancy_ms(claims, at_ns, until_ns)))


async def draw(stage: Stage, picture: Picture) -> None:
    """Keeps the picture up to date, until cancelled."""
    seen, leader = 0, ""
    for frame in range(sys.maxsize):
        if frame % 5 == 0:
            with suppress(Exception):  # no leader just now
                leader = await stage.cluster.leader(timeout_s=FRAME_S)
        primary = stage.primary()
        marks = {name: STANDBY if stage.alive(name) else DEAD for name in GATEWAYS}
        if primary:
            marks[primary.gateway] = PRIMARY
        for node in stage.cluster.nodes.values():
            marks[node.name] = LEADER if node.name == leader else STANDBY
            if not node.running:
                marks[node.name] = DEAD
        picture.show(marks, len(stage.acknowledged) - seen)
        seen = len(stage.acknowledged)
        await asyncio.sleep(FRAME_S)


async def play(stage: Stage, picture: Picture) -> list[Failover]:
    reign = await stage.reign()
    picture.tell(f"{reign.gateway} is primary, term {reign.claim.term}; customers pay")
    await stage.open_doors()
    drawing = asyncio.create_task(draw(stage, picture))
    try:
        await asyncio.sleep(CALM_S)
        failovers = [await strike(stage, picture, cause) for cause in CAUSES]
        await stage.close_doors()
        return failovers
    finally:
        drawing.cancel()
        picture.close()


def table(failovers: list[Failover], accounts: Accounts, overlaps: int) -> str:
    rows = [("killed", "nobody was primary for", "lease"), *(
        (CAUSES[one.cause], f"{one.delay_ms} ms", f"{one.lease_ms} ms") for one in failovers
    )]  # fmt: skip
    lines = [f"{killed:<20}{delay:>24}{lease:>12}" for killed, delay, lease in rows]
    sums = [
        ("payments acknowledged", accounts.acknowledged),
        ("lost", accounts.lost),
        ("done twice", accounts.duplicated),
        ("overlapping primaries", overlaps),
    ]
    return "\n".join(["", *lines, "", *(f"{name:<32}{number:>12}" for name, number in sums)])


async def demonstrate(folder: Path, *, as_json: bool, keep: bool) -> bool:
    """True: nothing lost, nothing done twice, never two primaries."""
    picture = Picture(["n1", "n2", "n3", *GATEWAYS], "payments/s", silent=as_json)
    picture.tell("starting three coord nodes and three payment gateways")
    async with Stage(folder) as stage:
        failovers = await play(stage, picture)
        accounts, overlaps = stage.accounts(), stage.overlaps()
        if as_json:
            result = {
                "failovers": [asdict(one) for one in failovers],
                "payments": accounts._asdict(),
                "overlaps": overlaps,
            }
            print(json.dumps(result), flush=True)
        else:
            print(table(failovers, accounts, overlaps), flush=True)
        if keep:
            dashboard = f"http://{stage.cluster.nodes['n1'].http}/"
            print(f"\nstill running; dashboard: {dashboard}   Ctrl-C ends it", file=sys.stderr)
            await asyncio.Event().wait()
    return not (accounts.lost or accounts.duplicated or overlaps)


async def until_signalled(folder: Path, *, as_json: bool, keep: bool) -> bool:
    """Every way out leads through the `finally`s that end the processes."""
    running = asyncio.current_task()
    assert running is not None
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, running.cancel)
    return await demonstrate(folder, as_json=as_json, keep=keep)


def main() -> None:
    options = argparse.ArgumentParser(prog="./scripts/demo", description=__doc__)
    options.add_argument("--json", action="store_true", help="print one JSON object, nothing else")
    options.add_argument("--keep", action="store_true", help="leave everything running at the end")
    chosen = options.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="coord-demo-"))
    try:
        good = asyncio.run(until_signalled(folder, as_json=chosen.json, keep=chosen.keep))
    except asyncio.CancelledError:
        good = chosen.keep
    except (CoordError, TimeoutError) as error:
        sys.exit(f"the demonstration broke off: {error!r}\nall logs are in {folder}")
    shutil.rmtree(folder)
    sys.exit(0 if good else 1)


if __name__ == "__main__":
    main()
