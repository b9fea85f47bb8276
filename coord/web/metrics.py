"""`/metrics` for Prometheus. Every name stands in this file, with what it means.

What is replicated (groups, sessions, transitions) every node tells alike: take `max by (group)`
over the nodes, never the sum. Lease margins and replication only the leader knows. Counters start
with the process; what a node replays from its journal is not counted again.

Everything is read from the node when Prometheus asks, or counted from the events of applied
entries, so that no other room needs to know that there are metrics. The exceptions are `stale_term`
and `acknowledged`.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from aiohttp import web
from prometheus_client import CollectorRegistry, Histogram, PlatformCollector, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.exposition import choose_encoder
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from coord.core.events import Event, Moved, Renewed, TakenOver
from coord.core.fsm.transfers import is_eligible
from coord.core.ids import GroupName
from coord.core.replication import Replication, SyncMode
from coord.core.state import Cause, Group, Transition
from coord.engine.port import RaftRole
from coord.errors import CoordError, InvalidArgument
from coord.logqueue import stderr
from coord.node.port import Coordinator
from coord.web.building import BuildQueue
from coord.web.freshness import standing_of

MEMBER: Final = ("group", "member")
READ: Final[dict[str, tuple[str, tuple[str, ...]]]] = {
    # The node.
    "coord_quorum": ("1: this node has recent contact to a majority. 0: it is cut off.", ()),
    "coord_is_leader": ("1: this node leads the cluster.", ()),
    "coord_raft_term": ("Grows with every election that was held.", ()),
    "coord_elections_total": ("Elections that this node has started.", ()),
    "coord_applied_index": ("The newest log entry that this node has applied.", ()),
    "coord_commit_index": ("The newest log entry known to be on a majority's disks.", ()),
    "coord_journal_bytes": ("Size of the journal on disk.", ()),
    "coord_disk_free_bytes": ("Free space where the journal is.", ()),
    "coord_fsync_seconds": ("How long the last fdatasync of the journal took.", ()),
    "coord_round_trip_seconds": ("To the farthest other node, as the kernel measured it.", ()),
    "coord_log_lines_dropped_total": ("Lines lost because the log was blocked or failed.", ()),
    "coord_stalls": ("Times that this node stood still in the last ten minutes.", ()),
    "coord_worst_stall_seconds": ("The longest of these.", ()),
    "coord_diverged_nodes": ("Nodes whose replicated state differs from the others'.", ()),
    "coord_feature_level": ("The feature level in use; 0 until all nodes support level 3.", ()),
    "coord_streams": ("Members' connections to this node.", ()),
    "coord_node_silent_seconds": ("Since another node was last heard by this one.", ("node",)),
    "coord_heartbeats_committed_total": ("Heartbeats that renewed a lease.", ()),
    "coord_heartbeats_refused_total": ("Heartbeats of sessions that had ended.", ()),
    "coord_stale_terms_refused_total": ("Terms found to be no longer the newest.", ()),
    # Groups.
    "coord_sessions": ("Live members.", ("group",)),
    "coord_standbys": ("Live members that own nothing and may take over.", ("group",)),
    "coord_standbys_unfit": ("Standbys that have failed or do not replicate.", ("group",)),
    "coord_slots": ("Slots, each of which should have a primary.", ("group",)),
    "coord_slots_without_primary": ("Slots that nobody owns.", ("group",)),
    "coord_paused": ("1: no automatic failover until an operator resumes the group.", ("group",)),
    "coord_lease_seconds": ("The shortest lease of the group's primaries.", ("group",)),
    "coord_lease_margin_seconds": (
        "What is left of the primary's lease; of several the least. Only the leader tells.",
        ("group",),
    ),
    "coord_objective_seconds": ("The failover delay that was promised.", ("group",)),
    "coord_last_failover_seconds": ("How long the newest failover took.", ("group",)),
    "coord_transitions_total": ("How often slots got another owner, and why.", ("group", "cause")),
    # Members that report on their replication. Only the leader has these.
    "coord_replication_state": ("1 for the member's present state.", (*MEMBER, "state")),
    "coord_replication_sync": ("1: synchronous. 0: asynchronous.", MEMBER),
    "coord_replication_timeline": ("PostgreSQL's timeline.", MEMBER),
    "coord_replication_lag": ("Not applied yet: bytes of WAL, or transactions.", MEMBER),
    "coord_replication_lag_seconds": ("The same as a time.", MEMBER),
}
"""Name -> (meaning, labels), for what is read at the moment of asking."""

FAILOVER: Final = "coord_failover_seconds"
"""Histogram by cause: from the last sign of the old primary until the new one confirmed."""
FAILOVER_PHASE: Final = "coord_failover_phase_seconds"
"""Histogram by phase of failovers after a lease ran out: detect, decide, acknowledge."""
COMMIT: Final = "coord_commit_seconds"
"""Histogram: an empty entry to the leader, onto a majority's disks, and back. One is sent for each
scrape, but at most one per second, so this is what a transition would take."""

ACK: Final = "coord_heartbeat_ack_seconds"
"""Histogram: from a heartbeat's arrival at this node until its ack leaves. One at a time is
followed."""

FAILOVER_BUCKETS_S: Final = (0.01, 0.05, 0.1, 0.25, 0.5, 1, 1.5, 2, 3, 4, 6, 10, 20, 60, 300)
"""Fine where it matters: planned hand-overs take milliseconds, failovers about one lease."""
COMMIT_BUCKETS_S: Final = (0.001, 0.002, 0.003, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1)
ACK_BUCKETS_S: Final = (0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.3, 0.5, 1, 2, 5)
COMMIT_PATIENCE_MS: Final = 1000
"""Prometheus gives up after ten seconds; a commit that takes one is news enough."""
COMMIT_INTERVAL_S: Final = 1.0
"""A timed commit costs every node a disk write, and anybody may be allowed to scrape."""
SLICE_SAMPLES: Final = 250
"""Read or encoded (about 2 ms) before the event loop may run other work."""
OPENMETRICS_END: Final = b"# EOF\n"

Reading = tuple[str, tuple[str, ...], float]
"""Name, the labels' values, value."""


class Metrics:
    def __init__(self, coordinator: Coordinator, now_s: Callable[[], float]) -> None:
        """`now_s`: a steady clock, such as the event loop's `time`."""
        self._coordinator = coordinator
        self._now_s = now_s
        self._counts: Counter[str] = Counter()
        self._transitions: Counter[tuple[GroupName, Cause]] = Counter()
        self._stale_terms = 0
        self._caught_up = False
        self._next_commit_s = now_s()
        self._builds = BuildQueue()
        self._registry = CollectorRegistry()
        ProcessCollector(registry=self._registry)
        PlatformCollector(registry=self._registry)
        self._failover = Histogram(
            FAILOVER,
            "From the last sign of the old primary until the new one confirmed.",
            ("cause",),
            buckets=FAILOVER_BUCKETS_S,
            registry=self._registry,
        )
        self._phase = Histogram(
            FAILOVER_PHASE,
            "The same in parts, where a lease ran out: detect, decide, acknowledge.",
            ("phase",),
            buckets=FAILOVER_BUCKETS_S,
            registry=self._registry,
        )
        self._commit = Histogram(
            COMMIT,
            "An empty entry to the leader, onto a majority's disks, and back.",
            buckets=COMMIT_BUCKETS_S,
            registry=self._registry,
        )
        self._ack = Histogram(
            ACK,
            "From a heartbeat's arrival at this node until its ack leaves.",
            buckets=ACK_BUCKETS_S,
            registry=self._registry,
        )
        self.close = coordinator.subscribe(self._notice)

    def stale_term(self) -> None:
        """Somebody asked whether a term is still the newest, and it was not."""
        self._stale_terms += 1

    def acknowledged(self, seconds: float) -> None:
        """A heartbeat got its ack."""
        self._ack.observe(seconds)

    async def serve(self, request: web.Request) -> web.Response:
        try:
            encode, content_type = choose_encoder(request.headers.get("Accept", ""))
            content_type.encode("ascii")  # It may repeat a part of the request's header.
        except ValueError:
            raise InvalidArgument("the Accept header has an invalid version") from None
        await self._time_a_commit()
        async with self._builds.turn(request):
            body = await _encode_in_slices(await self._collect(), encode)
        body += encode(self._registry)
        return web.Response(body=body, headers={"Content-Type": content_type})

    async def _time_a_commit(self) -> None:
        begun_s = self._now_s()
        if begun_s < self._next_commit_s or not self._coordinator.status().quorum:
            return
        self._next_commit_s = begun_s + COMMIT_INTERVAL_S
        with suppress(CoordError):  # It counts for the time that it took to fail.
            await self._coordinator.read_barrier(timeout_ms=COMMIT_PATIENCE_MS)
        self._commit.observe(self._now_s() - begun_s)

    async def _collect(self) -> list[Metric]:
        families: dict[str, GaugeMetricFamily | CounterMetricFamily] = {}
        for name, (meaning, labels) in READ.items():
            family = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            families[name] = family(name, meaning, labels=labels)
        for number, (name, labels, value) in enumerate(self._readings(), 1):
            families[name].add_metric(labels, value)
            if number % SLICE_SAMPLES == 0:
                await asyncio.sleep(0)
        return list(families.values())

    def _readings(self) -> Iterator[Reading]:
        """The state may change between two readings; each group is read at one moment."""
        yield from list(_of_node(self._coordinator))
        for name in ("coord_heartbeats_committed_total", "coord_heartbeats_refused_total"):
            yield name, (), self._counts[name]
        if self._stale_terms:  # Whoever checks terms may not tell us; then a zero would be a lie.
            yield "coord_stale_terms_refused_total", (), self._stale_terms
        for name in list(self._coordinator.state.groups):
            if group := self._coordinator.state.groups.get(name):
                yield from list(_of_group(self._coordinator, group))
                # Told from the start: a rate needs to have seen the zero.
                yield self._count(group.name, Cause.EXPIRED)
        for name, cause in list(self._transitions):
            if cause != Cause.EXPIRED and name in self._coordinator.state.groups:
                yield self._count(name, cause)

    def _count(self, group: GroupName, cause: Cause) -> Reading:
        labels = (group, cause.name.lower())
        return "coord_transitions_total", labels, self._transitions[group, cause]

    def _notice(self, events: Sequence[Event]) -> None:
        if self._caught_up:
            for event in events:
                self._note(event)
        else:
            # The journal's replay ends when this node has what a majority has.
            self._caught_up = standing_of(self._coordinator).trouble == ""

    def _note(self, event: Event) -> None:
        match event:
            case Renewed():
                self._counts["coord_heartbeats_committed_total"] += len(event.handles)
                self._counts["coord_heartbeats_refused_total"] += len(event.not_renewed)
            case Moved() if _took_over(event.transition):
                self._transitions[event.transition.group, event.transition.cause] += 1
            case TakenOver() if event.transition.cause != Cause.VACANT:
                self._time(event.transition)
            case _:
                pass

    def _time(self, told: Transition) -> None:
        self._failover.labels(told.cause.name.lower()).observe(told.delay_ms / 1000)
        if told.cause == Cause.EXPIRED:
            self._phase.labels("detect").observe(told.detect_ms / 1000)
            self._phase.labels("decide").observe(told.decide_ms / 1000)
            self._phase.labels("acknowledge").observe(told.acknowledged_ms / 1000)


class _OneFamily(Collector):
    def __init__(self, family: Metric) -> None:
        self._family = family

    def collect(self) -> list[Metric]:
        return [self._family]


async def _encode_in_slices(families: list[Metric], encode: Callable[[Collector], bytes]) -> bytes:
    """Joins the library's encodings of parts of each family. The end marker is left out."""
    encoded = bytearray()
    for family in families:
        samples, family.samples = family.samples, []
        header = encode(_OneFamily(family)).removesuffix(OPENMETRICS_END)
        encoded += header
        for start in range(0, len(samples), SLICE_SAMPLES):
            family.samples = samples[start : start + SLICE_SAMPLES]
            encoded += encode(_OneFamily(family)).removeprefix(header).removesuffix(OPENMETRICS_END)
            if len(samples) > SLICE_SAMPLES // 10:
                await asyncio.sleep(0)
    return bytes(encoded)


def _took_over(transition: Transition) -> bool:
    """Not so where the owner was lost and nobody was fit: the transition that ends that counts."""
    return any(move.new for move in transition.moves)


def _of_node(coordinator: Coordinator) -> Iterator[Reading]:
    status = coordinator.status()
    yield "coord_quorum", (), status.quorum
    yield "coord_is_leader", (), status.role == RaftRole.LEADER
    yield "coord_raft_term", (), status.raft_term
    yield "coord_elections_total", (), status.elections
    yield "coord_applied_index", (), coordinator.header().applied_index
    yield "coord_feature_level", (), coordinator.state.feature_level
    yield "coord_commit_index", (), status.commit_index
    yield "coord_journal_bytes", (), status.journal_bytes
    yield "coord_log_lines_dropped_total", (), stderr.queue.dropped
    yield "coord_fsync_seconds", (), status.sync_ms / 1000
    for report in coordinator.nodes():
        if report.node == coordinator.name:
            yield "coord_disk_free_bytes", (), report.free_bytes
            yield "coord_round_trip_seconds", (), report.round_trip_ms / 1000
            yield "coord_stalls", (), report.stalls
            yield "coord_worst_stall_seconds", (), report.worst_stall_ms / 1000
            yield "coord_streams", (), report.streams
            yield "coord_diverged_nodes", (), len(report.divergences)
    for node, silent_ms in coordinator.nodes_silent_ms().items():
        if node != coordinator.name:
            silent_s = silent_ms / 1000 if silent_ms >= 0 else float("inf")
            yield "coord_node_silent_seconds", (node,), silent_s


def _of_group(coordinator: Coordinator, group: Group) -> Iterator[Reading]:
    state, labels = coordinator.state, (group.name,)
    owners = {slot.owner for slot in group.slots}
    members = state.members.get(group.name, {}).values()
    live = [(m, state.sessions[m.session]) for m in members if m.session in state.sessions]
    unfit = {s.handle for _, s in live if coordinator.is_unfit(s.handle)} - owners
    fit = [s for _, s in live if is_eligible(state, s) and s.handle not in unfit]
    yield "coord_sessions", labels, len(live)
    yield "coord_standbys", labels, sum(s.handle not in owners for s in fit)
    yield "coord_standbys_unfit", labels, len(unfit)
    yield "coord_slots", labels, len(group.slots)
    yield "coord_slots_without_primary", labels, sum(not slot.owner for slot in group.slots)
    yield "coord_paused", labels, group.pause is not None
    if group.spec.objective_ms:
        yield "coord_objective_seconds", labels, group.spec.objective_ms / 1000
    newest = next(
        (
            t
            for t in reversed(state.history.get(group.name, ()))
            if t.cause == Cause.EXPIRED and _took_over(t)
        ),
        None,
    )
    if newest is not None:
        yield "coord_last_failover_seconds", labels, newest.delay_ms / 1000
    owning = [s for _, s in live if s.handle in owners]
    if owning:
        yield "coord_lease_seconds", labels, min(s.ttl_ms for s in owning) / 1000
    facts = [coordinator.facts(s.handle) for s in owning] if coordinator.leading else []
    margins_ms = [known.lease_left_ms for known in facts if known is not None]
    if margins_ms:
        yield "coord_lease_margin_seconds", labels, min(margins_ms) / 1000
    for member, session in live if coordinator.leading else ():
        if (known := coordinator.facts(session.handle)) and known.report.replication:
            yield from _of_replication((group.name, member.id), known.report.replication)


def _of_replication(labels: tuple[str, str], status: Replication) -> Iterator[Reading]:
    """What is unknown has no series."""
    yield "coord_replication_state", (*labels, status.state.name.lower()), 1
    if status.sync:
        yield "coord_replication_sync", labels, status.sync == SyncMode.SYNC
    if status.timeline:
        yield "coord_replication_timeline", labels, status.timeline
    if status.lag is not None:
        yield "coord_replication_lag", labels, status.lag
    if status.lag_ms is not None:
        yield "coord_replication_lag_seconds", labels, status.lag_ms / 1000
