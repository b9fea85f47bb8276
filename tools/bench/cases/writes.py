"""Write latency, throughput, watch latency and cold start.

Each round starts a new cluster of each system in turn. --peers etcd,zookeeper names the others, and
--tls encrypts all connections.
"""

from collections.abc import Mapping
from typing import Any

from tools.bench.cases.members import LEASE_MS, PEERS
from tools.bench.load import measure_start_and_writes
from tools.bench.report import ROWS, Samples, format_comparison
from tools.bench.systems.registry import configure_defaults, configure_for_load, install_peers


async def measure(
    quick: bool, peers: str = "", tls: bool = False, rounds: int = 0
) -> dict[str, dict[str, Any]]:
    """Return the results by system."""
    coord = configure_defaults(LEASE_MS, tls=tls)
    systems = configure_for_load(install_peers(peers, *PEERS), coord, tls=tls)
    samples = {name: Samples(name) for name in systems}
    for _ in range(rounds or (1 if quick else 3)):
        for name, system in systems.items():
            samples[name].add(await measure_start_and_writes(name, system))
    return {name: one.summarize() for name, one in samples.items()}


def format_table(results: Mapping[str, Mapping[str, object]]) -> str:
    return format_comparison("", results, ROWS)
