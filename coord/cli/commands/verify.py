"""`coordctl verify`: do all nodes hold the same state, and does it keep the rules?

The command requests a checkpoint, at which every node hashes its whole state, and polls until each
node has been compared with another at a checkpoint made after the command began. Nodes below
feature level 3 have no checkpoints: for them, the digest of commands and outcomes is compared.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.options import Settings, Verb, duration
from coord.cli.output.render import BAD, GOOD, WARN, count, listed, paint, wrapped
from coord.cli.rpc.endpoints import connect

CHECKPOINT_LEVEL = 3
LOOKS = 40
PAUSE_S = 0.25
"""Nodes report about once a second: ten seconds are enough for a busy cluster, too."""


@click.command(cls=Verb)
@click.option(
    "--wait",
    "wait_ms",
    type=duration,
    metavar="DURATION",
    help="So long may nodes be missing, for example one that was just restarted.",
)
@click.pass_obj
def verify(settings: Settings, wait_ms: int | None) -> None:
    """Check the live cluster: the rules hold, and all nodes agree on the state.

    \b
    Exit codes: 0 all is well; 1 something is broken; 4 not all nodes could be compared.

    \b
    Examples:
      coordctl verify && echo all is well
      coordctl verify --wait 1m          # after a node was upgraded, before the next one is
    """
    cluster = connect(settings)
    seen = Seen()
    for look in range(max(LOOKS, int((wait_ms or 0) / 1000 / PAUSE_S))):
        if look:
            cluster.run(asyncio.sleep(PAUSE_S))
        request = admin_pb2.GetStatusRequest(compare_state=True)
        seen.note(cluster.ask(request, admin_pb2.GetStatusResponse))
        missing = seen.alone if wait_ms else seen.alone - seen.unreachable
        if seen.violations or not missing:
            break
    if settings.as_json:
        settings.show_json(seen.result())
    else:
        for line in seen.lines():
            click.echo(line)
    click.get_current_context().exit(1 if seen.violations else 4 if seen.alone else 0)


class Seen:
    """What was seen of all nodes, over several looks."""

    def __init__(self) -> None:
        self.violations: list[str] = []
        self.nodes: set[str] = set()
        self.unreachable: set[str] = set()
        self.index = 0
        self._compared: set[str] = set()
        self._history_only: set[str] = set()
        """Nodes with no peer of the same version to compare the whole state with."""
        self._first_index: int | None = None
        self._digests: dict[tuple[int, int], dict[str, str]] = defaultdict(dict)
        """(Feature level, log index) -> node -> digest. Level 0 holds the history digests."""
        self._terms: dict[tuple[str, int], int] = {}

    @property
    def alone(self) -> set[str]:
        """Nodes that could not be compared with any other yet."""
        return self.nodes - self._compared if len(self.nodes) > 1 else set()

    def note(self, told: admin_pb2.GetStatusResponse) -> None:
        for violation in told.violations:
            self._broken(violation)
        # Another node may answer this time, one that is behind: its terms are old, not wrong.
        newer = told.header.applied_index >= self.index
        self.index = max(self.index, told.header.applied_index)
        self.nodes = {node.name for node in told.nodes}
        self.unreachable = {node.name for node in told.nodes if node.role == "unreachable"}
        self._compare([node for node in told.nodes if node.name not in self.unreachable])
        for group in told.groups if newer else ():
            for slot in group.slots:
                place = (group.name, slot.index)
                if slot.term < self._terms.get(place, 0):
                    self._broken(f"{group.name}, slot {slot.index}: its term went back")
                self._terms[place] = slot.term

    def _compare(self, nodes: list[types_pb2.Node]) -> None:
        if self._first_index is None:
            self._first_index = self.index
        levels = Counter(node.feature_level for node in nodes)
        self._history_only = {
            node.name
            for node in nodes
            if node.feature_level < CHECKPOINT_LEVEL
            or (levels[node.feature_level] == 1 and len(levels) > 1)
        }
        for node in nodes:
            if node.state_index > self._first_index:
                self._compared |= self._record(
                    node.name, node.feature_level, node.state_index, node.state_digest
                )
            if node.digest:
                compared = self._record(node.name, 0, node.applied_index, node.digest)
                self._compared |= compared & self._history_only

    def _record(self, node: str, level: int, index: int, digest: str) -> set[str]:
        """Returns the nodes that have been compared at this index."""
        digests = self._digests[level, index]
        digests[node] = digest
        if len({*digests.values()}) > 1 and not self.violations:
            self._broken(f"{listed(sorted(digests))} differ in their state at log index {index}")
        return set(digests) if len(digests) > 1 else set()

    def _broken(self, violation: str) -> None:
        if violation not in self.violations:
            self.violations.append(violation)

    def result(self) -> dict[str, object]:
        return {
            "ok": not self.violations and not self.alone,
            "violations": self.violations,
            "log_index": self.index,
            "compared": sorted(self.nodes - self.alone),
            "not_compared": sorted(self.alone),
            "history_only": sorted(self._history_only - self.alone),
        }

    def lines(self) -> Iterator[str]:
        for violation in self.violations:
            yield paint(wrapped(f"BROKEN: {violation}", indent="  "), BAD, bold=True)
        if self.violations:
            yield "Save what there is before anything else: coordctl backup save NAME"
            return
        agreed = sorted(self.nodes - self.alone - self._history_only)
        yield paint(f"No broken rule at log index {self.index}.", GOOD)
        if len(agreed) > 1:
            yield f"Same state on {count(len(agreed), 'node')}: {listed(agreed)}."
        if partly := sorted(self._history_only - self.alone):
            yield f"Same history on {listed(partly)}. Upgrade all nodes to compare the whole state."
        for name in sorted(self.alone):
            why = "unreachable" if name in self.unreachable else "no digest yet (try --wait 2m)"
            yield paint(f"{name} could not be compared: {why}.", WARN)
