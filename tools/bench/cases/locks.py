"""The time to acquire and release a free lock, and the handovers of a contended one, beside etcd.

Each round starts a new cluster of each system in turn. etcd is measured with a lease for each use,
which is what a use of coord's lock has, and with a lease that the client keeps. --peers '' leaves
etcd out, and --tls encrypts all connections. The run fails if two holders ever overlap.
"""

import asyncio
import json
import signal
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from itertools import pairwise
from statistics import median, quantiles
from typing import Any, NamedTuple

from coord.daemon.local import LocalCluster, spawn
from coord.errors import BrokenInvariant, Unavailable
from tools.bench.programs import build_client_command
from tools.bench.report import Row, Samples, format_comparison
from tools.bench.systems.registry import (
    COORD,
    client_variables,
    configure_defaults,
    configure_for_load,
    install_peers,
)

LEASE_MS = 3000
CONTENDERS = 4
HOLD_MS = 1
"""How long a contender works, so that an overlap would show."""
SLACK_S = 60
VARIANTS: Mapping[str, Mapping[str, Sequence[str]]] = {
    COORD: {COORD: ()},
    "etcd": {"etcd_lease_per_use": ("per-use",), "etcd_kept_lease": ("kept",)},
}
"""By system: the name of each result, and the further arguments of its generator."""
ROWS = (
    Row("acquire and release a free lock, p50", "use_p50_ms", "ms"),
    Row("the same, p99", "use_p99_ms", "ms"),
    Row("acquire only, p50", "acquire_p50_ms", "ms"),
    Row(f"handovers among {CONTENDERS} processes", "handovers_per_s", "/s", higher_is_better=True),
    Row("coord's time for a free lock, as a multiple", "coord_use_ratio"),
    Row("coord's time for a handover, as a multiple", "coord_handover_ratio"),
    Row("contended uses, of which none overlapped", "uses_checked"),
    Row("rounds", "use_p50_ms_n"),
)


class Use(NamedTuple):
    process: int
    token: int
    requested_ns: int
    acquired_ns: int
    worked_ns: int
    released_ns: int


async def measure(
    quick: bool, peers: str = "etcd", tls: bool = False, rounds: int = 0, seconds: float = 0
) -> dict[str, dict[str, Any]]:
    """Return the results by system."""
    coord = configure_defaults(LEASE_MS, tls=tls)
    systems = configure_for_load(install_peers(peers, "etcd"), coord, tls=tls)
    samples = {name: Samples(name) for system in systems for name in VARIANTS[system]}
    checked = dict.fromkeys(samples, 0)
    seconds = seconds or (1 if quick else 4)
    for _ in range(rounds or (1 if quick else 3)):
        for system, setup in systems.items():
            async with setup.start_nodes() as cluster:
                for name, arguments in VARIANTS[system].items():
                    program = (*build_client_command(system, "locks"), str(seconds))
                    alone = await run_uses(cluster, (*program, "0", *arguments), 1, seconds)
                    command = (*program, str(HOLD_MS), *arguments)
                    contended = await run_uses(cluster, command, CONTENDERS, seconds)
                    samples[name].add(summarize(alone, contended))
                    checked[name] += len(contended)
    results = {
        name: samples[name].summarize() | {"uses_checked": checked[name]} for name in samples
    }
    own = results[COORD]
    for other in (one for one in results.values() if one is not own):
        other["coord_use_ratio"] = round(own["use_p50_ms"] / other["use_p50_ms"], 2)
        other["coord_handover_ratio"] = round(other["handovers_per_s"] / own["handovers_per_s"], 2)
    return results


async def run_uses(
    cluster: LocalCluster, command: Sequence[str], processes: int, seconds: float
) -> list[Use]:
    """Run the generators, all connected to the leader. Return their uses in the order of
    acquisition."""
    endpoints, log = [cluster.nodes[await cluster.leader()].api], cluster.folder / "locks.log"
    variables = client_variables(cluster)
    async with asyncio.timeout(seconds + SLACK_S), AsyncExitStack() as stack:
        started = []
        for _ in range(processes):
            one = await spawn(
                *command, log=log, pipe=True, endpoints=endpoints, variables=variables
            )
            stack.push_async_callback(stop, one)
            started.append(one)
        for one in started:
            if one.stdout is None or not await one.stdout.readline():
                raise Unavailable(log.read_text()[-1000:])
        for one in started:
            one.send_signal(signal.SIGUSR1)
        outputs = await asyncio.gather(*(one.communicate() for one in started))
    if any(one.returncode for one in started):
        raise Unavailable(log.read_text()[-1000:])
    uses = (Use(n, *use) for n, (output, _) in enumerate(outputs) for use in json.loads(output))
    return sorted(uses, key=lambda use: use.acquired_ns)


async def stop(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        process.kill()
        await process.wait()


def summarize(alone: Sequence[Use], contended: Sequence[Use]) -> dict[str, float]:
    """Raises BrokenInvariant if holders have overlapped, or a token has not increased."""
    for before, after in (*pairwise(alone), *pairwise(contended)):
        if after.acquired_ns < before.worked_ns or after.token <= before.token:
            raise BrokenInvariant(f"the lock did not exclude {after} after {before}")
    took_ms = [(use.released_ns - use.requested_ns) / 1e6 for use in alone]
    handovers = sum(before.process != after.process for before, after in pairwise(contended))
    return {
        "use_p50_ms": median(took_ms),
        "use_p99_ms": quantiles(took_ms, n=100, method="inclusive")[98],
        "acquire_p50_ms": median((use.acquired_ns - use.requested_ns) / 1e6 for use in alone),
        "handovers_per_s": handovers * 1e9 / (contended[-1].acquired_ns - contended[0].acquired_ns),
    }


def format_table(results: Mapping[str, Mapping[str, object]]) -> str:
    return format_comparison("", results, ROWS)
