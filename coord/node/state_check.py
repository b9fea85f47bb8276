"""Compares the replicated state between nodes, and stops a node that differs from the majority.

A checkpoint is a barrier entry with a reserved token. Every node hashes its whole state as of that
entry, in a thread, and adds the digest to its node report.

The check also stops a node about which another node has a fatal finding; see `findings`.
"""

import asyncio
import logging
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from typing import Protocol

from coord.core.ids import NodeName
from coord.core.nodes import Roster
from coord.core.state import State
from coord.engine.interface import Contradiction, RolledBack
from coord.errors import BrokenInvariant, CoordError, StorageError
from coord.interfaces import Disk
from coord.node.findings import FatalFindings, find_rollback, is_fatal
from coord.node.threads import Worker
from coord.store.v1 import peer_pb2
from coord.system.timeouts import scaled
from coord.wire.states import state_digest

log = logging.getLogger("coord.node")

INTERVAL_S, INTERVAL_FACTOR = 10.0, 200
"""The leader adds a checkpoint at this interval, or after this multiple of the time that the last
hash took if that is longer: hashing uses at most 0.5 % of a core."""
BUSY_INTERVAL_S = 300.0
"""While a node is busy with its members. All nodes hash at once, which delays every renewal."""
MIN_INTERVAL_S, MIN_INTERVAL_FACTOR = 0.5, 10
"""The same limits for checkpoints that `coordctl verify` requests."""
CHECKPOINTS_KEPT = 4
"""Digests in a report, so that a node that lags can still be compared."""
POLL_S = 2.0


class StateDiverged(StorageError):
    """This node's state differs from that of a majority of the voters."""


class CheckedNode(Protocol):
    """What the check needs from the coordinator."""

    @property
    def name(self) -> NodeName: ...

    @property
    def roster(self) -> Roster: ...

    @property
    def leading(self) -> bool: ...

    def nodes(self) -> Sequence[peer_pb2.NodeReport]: ...


class StateCheck:
    def __init__(
        self,
        cluster: CheckedNode,
        thread: Worker,
        *,
        add_checkpoint: Callable[[], None],
        send_report: Callable[[], None],
    ) -> None:
        self._cluster = cluster
        self._thread = thread
        self._add_checkpoint = add_checkpoint
        self._send_report = send_report
        self._digests: deque[peer_pb2.Checkpoint] = deque(maxlen=CHECKPOINTS_KEPT)
        self._findings: dict[str, peer_pb2.Divergence] = {}
        self._fatal = FatalFindings()
        self._last_reports: dict[str, peer_pb2.NodeReport] = {}
        self._rollbacks: dict[str, peer_pb2.Divergence] = {}
        """Found in reports since the last comparison."""
        self._pending: State | None = None
        self._wake = asyncio.Event()
        self._requested = False

    def load_findings(self, disk: Disk, thread: Worker | None = None) -> None:
        """Reads the fatal findings from this disk, and stores later ones there."""
        self._fatal = FatalFindings(disk, thread)
        self._findings = dict(self._fatal.by_node)

    def on_report(self, report: peer_pb2.NodeReport) -> None:
        """Takes each node's reports once and in order, this node's included."""
        before = self._last_reports.get(report.node) or peer_pb2.NodeReport()
        self._last_reports[report.node] = report
        if rollback := find_rollback(before, report):
            self._rollbacks[report.node] = rollback
        has_news = (
            report.divergences != before.divergences
            or report.checkpoints != before.checkpoints
            or report.incarnation != before.incarnation
        )
        if rollback or has_news:
            self._wake.set()

    def announce(self, error: CoordError) -> None:
        """Tells the peers of the fatal finding that stops this node."""
        name = self._cluster.name
        if name not in self._last_reports:  # The node's first step made the finding.
            self._send_report()
        if not isinstance(error, StateDiverged):
            self._findings[name] = peer_pb2.Divergence(
                node=name,
                incarnation=self._last_reports[name].incarnation,
                index=int(error.facts.get("acked", 0)),
                rolled_back=isinstance(error, RolledBack),
                contradicted=isinstance(error, Contradiction),
            )
        self._send_report()

    def request(self) -> None:
        """Asks for a checkpoint as soon as the rate limit allows."""
        self._requested = True
        self._wake.set()

    def submit(self, state: State) -> None:
        """Queues a copy of the state at a checkpoint. It replaces an older one that still waits."""
        self._pending = state
        self._wake.set()

    def add_to_report(self, report: peer_pb2.NodeReport) -> None:
        report.checkpoints.extend(self._digests)
        report.divergences.extend(self._findings.values())

    async def run(self) -> None:
        """Runs until cancelled. Raises the fatal finding if this node must stop."""
        loop = asyncio.get_running_loop()
        last_s, cost_s = loop.time(), 0.0
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(MIN_INTERVAL_S if self._requested else scaled(POLL_S)):
                    await self._wake.wait()
            self._wake.clear()
            # Before hashing: the digest that stops this node has then reached its peers.
            self._compare()
            if self._pending is not None:
                last_s = loop.time()
                await self._hash(self._pending)
                cost_s = loop.time() - last_s
            elif self._is_due(loop.time() - last_s, cost_s):
                last_s, self._requested = loop.time(), False
                self._add_checkpoint()

    async def _hash(self, state: State) -> None:
        self._pending = None
        digest = await self._thread.call(lambda: _digest(state))
        self._digests.append(peer_pb2.Checkpoint(index=state.applied, digest=digest))
        self._send_report()

    def _is_due(self, elapsed_s: float, cost_s: float) -> bool:
        if self._requested:
            return elapsed_s >= max(MIN_INTERVAL_S, MIN_INTERVAL_FACTOR * cost_s)
        reports = self._cluster.nodes()
        if elapsed_s < BUSY_INTERVAL_S and any(report.busy_with_members for report in reports):
            return False
        return elapsed_s >= max(INTERVAL_S, INTERVAL_FACTOR * cost_s) and self._cluster.leading

    def _compare(self) -> None:
        previous, reports, roster = self._findings, self._cluster.nodes(), self._cluster.roster
        undecided = [finding for finding in previous.values() if not is_fatal(finding)]
        compared = compare(reports, roster, undecided)
        rollbacks, self._rollbacks = self._rollbacks, {}
        # Not `reports`: while a new node replays the log, its roster may not list it.
        latest = list(self._last_reports.values())
        self._fatal.update([*compared.values(), *rollbacks.values()], latest, roster)
        self._findings = {name: one for name, one in compared.items() if not is_fatal(one)} | {
            name: one for name, one in self._fatal.by_node.items() if roster.node(name)
        }
        if own := self._fatal.by_node.get(self._cluster.name):
            raise _error_for(own)
        for name, finding in self._findings.items():
            if finding != previous.get(name):
                log.critical(
                    "a node's state or log differs from the others'",
                    extra={"why": explain(finding)},
                )
        if self._findings != previous:
            self._send_report()


def compare(
    reports: Sequence[peer_pb2.NodeReport],
    roster: Roster,
    previous: Iterable[peer_pb2.Divergence] = (),
) -> dict[str, peer_pb2.Divergence]:
    """The nodes whose state differs, by name.

    A node that stopped reports no further digests, so `previous` findings stay until the node is
    removed, replaced, or agrees with the others at a later checkpoint.
    """
    incarnations = {report.node: report.incarnation for report in reports}
    findings = {old.node: old for old in previous if incarnations.get(old.node) == old.incarnation}
    # Versions with different feature levels may encode the same state differently.
    digests: dict[tuple[int, int], dict[bytes, set[str]]] = defaultdict(lambda: defaultdict(set))
    for report in reports:
        for checkpoint in report.checkpoints:
            digests[checkpoint.index, report.feature_level][checkpoint.digest].add(report.node)
    voters = {name for name, _ in roster.voters}
    for (index, _), by_digest in sorted(digests.items()):
        sides = list(by_digest.values())
        majority = next((side for side in sides if 2 * len(side & voters) > len(voters)), set())
        for name in majority:
            if name in findings and findings[name].index <= index:
                del findings[name]
        for name in sorted(set().union(*sides) - majority) if len(sides) > 1 else ():
            if name not in findings or (majority and not findings[name].outvoted):
                findings[name] = peer_pb2.Divergence(
                    node=name, incarnation=incarnations[name], index=index, outvoted=bool(majority)
                )
    return findings


def divergences(cluster: CheckedNode) -> list[peer_pb2.Divergence]:
    """What this node has found so far, updated with the newest reports."""
    reports = cluster.nodes()
    previous = [
        finding
        for report in reports
        if report.node == cluster.name
        for finding in report.divergences
    ]
    fatal = {finding.node: finding for finding in previous if is_fatal(finding)}
    return list((compare(reports, cluster.roster, previous) | fatal).values())


def _error_for(finding: peer_pb2.Divergence) -> CoordError:
    if finding.rolled_back:
        return RolledBack(explain(finding), acked=finding.index)
    return (Contradiction if finding.contradicted else StateDiverged)(explain(finding))


def explain(finding: peer_pb2.Divergence) -> str:
    name = finding.node
    if finding.rolled_back:
        return (
            f"node {name} has lost entry {finding.index}, which it had acknowledged: the disk was "
            f"rolled back. Give it its original disk, or run `coordctl node replace {name}` and "
            f"start it with an empty data directory"
        )
    if finding.contradicted:
        return (
            f"a leader contradicts what node {name} knows to be committed, so the cluster may have "
            f"lost acknowledged changes. Save that node's data with `coordctl backup save "
            f"--data-dir`. Then restore the cluster or, if a majority still runs, accept the loss "
            f"with `coordctl node replace {name}`"
        )
    if finding.outvoted:
        return (
            f"the state of node {name} differs from the majority's at log index {finding.index}, "
            f"so it must not run. Keep its data directory for analysis, run `coordctl node replace "
            f"{name}`, and start it with an empty one"
        )
    return (
        f"the state of node {name} differs from another node's at log index {finding.index}, and "
        f"no majority agrees on either. Start the nodes that are down, so that a majority decides"
    )


def _digest(state: State) -> bytes:
    """Leaves out the history digest and the text of errors. Both contain repr() output, which can
    differ between Python versions, and no decision depends on them."""
    requests = {
        request_id: replace(outcome, message="") if outcome.message else outcome
        for request_id, outcome in state.requests.items()
    }
    try:
        return state_digest(replace(state, digest=b"", requests=requests))
    except BrokenInvariant as error:
        # Compared like any other state: a defect that all nodes share must not stop them all.
        return sha256(error.message.encode()).digest()
