"""`coordctl verify`: check that all nodes have the same state and that its invariants hold.

The command requests a checkpoint, at which every node hashes its whole state, and polls until each
node has been compared with another at a checkpoint made after the command began. Nodes of
different feature levels are compared by the digest of their commands and outcomes.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import combinations

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.options import CliSettings, Command, duration_option
from coord.cli.output.render import (
    BAD,
    GOOD,
    WARN,
    colorize,
    join_names,
    pluralize,
    printable,
    wrap,
)
from coord.cli.rpc.client import ClusterClient
from coord.cli.rpc.endpoints import connect
from coord.errors import Unavailable
from coord.system import SystemClock

MIN_POLLS = 40
POLL_INTERVAL_S = 0.25
"""Nodes report about once a second: ten seconds are enough for a busy cluster, too."""


@click.command(cls=Command)
@duration_option(
    "--wait",
    "wait_ms",
    help="How long to wait for missing nodes, e.g. one that was just restarted.",
)
def verify(settings: CliSettings, wait_ms: int | None) -> None:
    """Check that the invariants hold and that all nodes have the same state.

    \b
    Exit codes: 0 verified; 1 violation found; 4 no majority, or some nodes could not be compared.

    \b
    Examples:
      coordctl verify && echo verified
      coordctl verify --wait 1m          # between the nodes of a rolling upgrade
    """
    verification = poll_until_compared(connect(settings), wait_ms or 0)
    settings.show_result(verification.to_json(), verification.format_lines())
    click.get_current_context().exit(
        1 if verification.violations else 0 if verification.complete else 4
    )


def poll_until_compared(cluster: ClusterClient, wait_ms: int) -> "Verification":
    """Raises Unavailable if no node answers once `wait_ms` have passed."""
    verification = Verification()
    clock = SystemClock()
    deadline_ms = clock.node_ms() + wait_ms
    request = admin_pb2.GetStatusRequest(compare_state=True)
    answers, announced = 0, False
    while True:
        try:
            verification.add_status(cluster.call(request, admin_pb2.GetStatusResponse))
        except Unavailable as error:
            if clock.node_ms() >= deadline_ms:
                raise
            if not announced:
                click.echo(wrap(f"Waiting: {printable(error.message)}", err=True), err=True)
                announced = True
        else:
            answers += 1
            missing = verification.not_compared - (set() if wait_ms else verification.unreachable)
            if verification.violations or not (missing or verification.stale):
                return verification
            if answers >= MIN_POLLS and clock.node_ms() >= deadline_ms:
                return verification
        cluster.run(asyncio.sleep(POLL_INTERVAL_S))


class Verification:
    """Accumulates digests and violations over several status polls."""

    def __init__(self) -> None:
        self.violations: list[str] = []
        self.nodes: set[str] = set()
        self.unreachable: set[str] = set()
        self.index = 0
        self.stale = ""
        """Why the last response may be out of date."""
        self.rollback = ""
        self._compared: set[str] = set()
        self._history_only: set[str] = set()
        """Nodes with no peer of the same version to compare the whole state with."""
        self._levels: dict[str, int] = {}
        self._linked: set[tuple[int, int]] = set()
        """Pairs of feature levels whose histories have been compared."""
        self._first_index: int | None = None
        self._digests: dict[tuple[int, int], dict[str, str]] = defaultdict(dict)
        """(Feature level, log index) -> node -> digest. Level 0 holds the history digests."""
        self._terms: dict[tuple[str, int], int] = {}

    @property
    def not_compared(self) -> set[str]:
        """Nodes that could not be compared with any other yet, or whose release could not be
        compared with the newest: each release might agree only with itself."""
        newest = max(self._levels.values(), default=0)
        unlinked = {
            name
            for name, level in self._levels.items()
            if level < newest and (level, newest) not in self._linked
        }
        return (self.nodes - self._compared) | unlinked if len(self.nodes) > 1 else set()

    @property
    def complete(self) -> bool:
        return not self.not_compared and not self.stale

    def add_status(self, response: admin_pb2.GetStatusResponse) -> None:
        self.stale = response.header.staleness.message
        self.rollback = response.rollback
        for violation in response.violations:
            self._add_violation(violation)
        # A lagging node may answer this poll: its terms are stale, which is not a violation.
        newer = response.header.applied_index >= self.index
        self.index = max(self.index, response.header.applied_index)
        self.nodes = {node.name for node in response.nodes}
        self.unreachable = {node.name for node in response.nodes if node.role == "unreachable"}
        self._compare([node for node in response.nodes if node.name not in self.unreachable])
        for group in response.groups if newer else ():
            for slot in group.slots:
                key = (group.name, slot.index)
                if slot.term < self._terms.get(key, 0):
                    self._add_violation(f"{group.name}, slot {slot.index}: the term decreased")
                self._terms[key] = slot.term

    def _compare(self, nodes: list[types_pb2.Node]) -> None:
        if self._first_index is None:
            self._first_index = self.index
        self._levels = {node.name: node.feature_level for node in nodes}
        levels = Counter(self._levels.values())
        self._history_only = {
            node.name for node in nodes if levels[node.feature_level] == 1 and len(levels) > 1
        }
        for node in nodes:
            if node.state_index > self._first_index:
                self._compared |= self._record(
                    node.name, node.feature_level, node.state_index, node.state_digest
                )
            if node.digest:
                compared = self._record(node.name, 0, node.applied_index, node.digest)
                self._compared |= compared & self._history_only
                seen = {self._levels[name] for name in compared if name in self._levels}
                self._linked.update(combinations(sorted(seen), 2))

    def _record(self, node: str, level: int, index: int, digest: str) -> set[str]:
        """Returns the nodes that have been compared at this index."""
        digests = self._digests[level, index]
        digests[node] = digest
        if len({*digests.values()}) > 1 and not self.violations:
            self._add_violation(
                f"{join_names(sorted(digests))} differ in their state at log index {index}"
            )
        return set(digests) if len(digests) > 1 else set()

    def _add_violation(self, violation: str) -> None:
        if violation not in self.violations:
            self.violations.append(violation)

    def to_json(self) -> dict[str, object]:
        return {
            "ok": not self.violations and self.complete,
            "staleness": self.stale,
            "violations": self.violations,
            "rollback": self.rollback,
            "log_index": self.index,
            "compared": sorted(self.nodes - self.not_compared),
            "not_compared": sorted(self.not_compared),
            "history_only": sorted(self._history_only - self.not_compared),
        }

    def format_lines(self) -> Iterator[str]:
        for violation in self.violations:
            yield colorize(wrap(f"BROKEN: {violation}", indent="  "), BAD, bold=True)
        if self.violations:
            command = "coordctl backup save NAME" + (" --stale" if self.stale else "")
            yield f"Save a backup before doing anything else: {command}"
            return
        if self.rollback:
            yield colorize(wrap(f"Within the last day, {self.rollback}.", indent="  "), WARN)
        if self.stale:
            yield colorize(wrap(f"Not verified: {self.stale}.", indent="  "), BAD)
        agreed = sorted(self.nodes - self.not_compared - self._history_only)
        if not self.stale:
            yield colorize(f"No invariant violations at log index {self.index}.", GOOD)
        if len(agreed) > 1:
            yield f"Same state on {pluralize(len(agreed), 'node')}: {join_names(agreed)}."
        if partly := sorted(self._history_only - self.not_compared):
            yield f"Same history on {join_names(partly)}. Upgrade all nodes to compare full state."
        for name in sorted(self.not_compared):
            reason = "no majority" if self.stale else "no digest yet (try --wait 2m)"
            if name in self.unreachable:
                reason = "unreachable"
            yield colorize(f"{name} could not be compared: {reason}.", WARN)
