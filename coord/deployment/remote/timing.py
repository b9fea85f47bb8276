"""Measures the hosts of a new cluster, and proposes a [timing] section if they are slow."""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from math import ceil
from pathlib import Path

from coord.config.durations import format_duration
from coord.config.lease_advice import DELAYS_PER_LEASE, advised_lease_ms
from coord.config.load import parse, read_text, read_toml
from coord.config.schema import Config, Latencies, Timing
from coord.config.timing import APPEND_PERIOD_MS, analyze_timing
from coord.deployment.remote.ssh import SshConnection
from coord.errors import ConfigError
from coord.net.addresses import split_address

RENEWAL_STEPS = 4
"""A renewal may wait for the CPU of the member, its node, the leader and a follower."""
ELECTION_STEP_MS = 500
ELECTIONS_PER_LEASE = 7.5
"""With a shorter lease, trouble on one node can cost a primary under the agent its role."""


@dataclass(frozen=True, slots=True)
class Proposal:
    reason: str
    values: dict[str, str]
    """By their keys in [timing]."""
    obstacle: str = ""
    """Why the section is not to be added to the file."""

    @property
    def lines(self) -> list[str]:
        return [f'{key} = "{value}"' for key, value in self.values.items()]

    @property
    def section(self) -> str:
        comment = f"# Added by `coordctl deploy`, because {self.reason}."
        return "\n".join(("", comment, "[timing]", *self.lines, ""))


def measure(connections: Sequence[SshConnection], config: Config) -> Latencies:
    """The worst of each kind. All hosts work at once, because they may share a machine."""

    def sample(connection: SshConnection) -> str:
        others = [node for node in config.nodes if node.name != connection.host.name]
        if len(others) == len(config.nodes):
            return connection.call("measure", "")
        peers = (str(part) for node in others for part in split_address(node.peer))
        folder = str(config.storage.dir) if config.storage.fsync else ""
        return connection.call("measure", folder, *peers)

    worst_ms = dict.fromkeys(("busy", "fsync", "round_trip"), 1)
    with ThreadPoolExecutor(len(connections)) as pool:
        for line in "".join(pool.map(sample, connections)).splitlines():
            kind, *words = line.split()
            if len(samples_us := sorted(map(int, words))) > 1:
                # A delay counts if it recurs. A round trip is measured without the others.
                value_us = samples_us[0 if kind == "round_trip" else -2]
                worst_ms[kind] = max(worst_ms[kind], ceil(value_us / 1000))
    return Latencies(**{f"{kind}_ms": ms for kind, ms in worst_ms.items()})


def propose(path: Path, measured: Latencies, units: int = 1) -> Proposal | None:
    """None if the timing in the file suits the hosts. `units`: the most that one of them runs."""
    text = read_text(path)
    config = parse(text, path)
    violations = analyze_timing(config, config.groups, measured).violations
    if all(violation.name == "objective" for violation in violations):
        return None
    timing = _suitable_timing(config, measured, units)
    values_ms = {
        "lease_default": timing.lease_default_ms,
        "election_min": timing.election_min_ms,
        "election_max": timing.election_max_ms,
    }
    if timing.lease_default_ms > timing.lease_max_ms:
        values_ms["lease_max"] = timing.lease_default_ms
    proposal = Proposal(
        f"the hosts are slow (busy {measured.busy_ms} ms, fsync {measured.fsync_ms} ms, "
        f"round trip {measured.round_trip_ms} ms)",
        {key: format_duration(ms) for key, ms in values_ms.items()},
    )
    if "timing" in read_toml(path):
        return replace(proposal, obstacle="the file has its own")
    try:
        parse(text + proposal.section, path)
    except ConfigError as error:
        return replace(proposal, obstacle=f"{error.findings[0].path} is too short for it")
    return proposal


def _suitable_timing(config: Config, measured: Latencies, units: int) -> Timing:
    """It has room for twice the measured delays, because the hosts were idle. A node may also have
    to share its CPU with every other unit of its host."""
    commit_ms = measured.fsync_ms + measured.round_trip_ms
    silence_ms = APPEND_PERIOD_MS + max(2, units) * measured.busy_ms + 2 * commit_ms
    election_ms = ceil(silence_ms / ELECTION_STEP_MS) * ELECTION_STEP_MS
    timing = replace(
        config.timing,
        election_min_ms=election_ms,
        election_max_ms=2 * election_ms,
        assumed=measured,
    )
    delay_ms = 2 * (RENEWAL_STEPS * measured.busy_ms + commit_ms)
    delay_ms = max(delay_ms, ceil(ELECTIONS_PER_LEASE * timing.election_max_ms / DELAYS_PER_LEASE))
    lease_ms = advised_lease_ms(replace(config, timing=timing), delay_ms)
    return replace(timing, lease_default_ms=max(lease_ms, timing.lease_default_ms))
