"""A node with limited CPU, which runs the real `LoadMeter` and reports its load.

Its work waits in one queue. Costs are in heartbeats: reading and acknowledging one costs 1. They
are estimates, so the model compares rules, and does not predict a real node's capacity.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from coord.core.events import Event, Renewed
from coord.core.ids import NodeName
from coord.server.monitoring.overload import LoadMeter
from coord.store.v1 import peer_pb2
from tools.sim.cluster.node import SimNode
from tools.sim.env.kernel import SimKernel, SimLoop

REQUEST_COST, RESPONSE_COST, EVENT_COST, STEP_COST, PEER_COST = 0.6, 0.4, 0.3, 0.03, 0.02
REQUEST_TURNS = 3
"""A request takes several turns of the event loop, between which timers and peers are served."""
AMPLE = 100_000.0
REPORT_S = 1.0


class LimitedLoop(SimLoop):
    """An event loop whose timers wait behind the work that is queued."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.capacity = AMPLE
        """The cost that it works off in a second."""
        self.used = 0.0
        """The cost of all work so far."""
        self._work: deque[tuple[float, Callable[[], object]]] = deque()
        """The first entry is in progress."""

    def spend(self, cost: float, then: Callable[[], object] = lambda: None) -> None:
        self.used += cost
        self._work.append((cost, then))
        if len(self._work) == 1:
            self._begin()

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        return super().call_at(when, self.spend, 0, partial(callback, *args))

    def _begin(self) -> None:
        self._world.after(
            self._work[0][0] / self.capacity * 1e6, partial(self.call_soon, self._end)
        )

    def _end(self) -> None:
        _, then = self._work.popleft()
        if self._work:
            self._begin()
        then()


class LimitedNode(SimNode):
    """Each of its processes starts with ample CPU."""

    def _load(self) -> None:
        super()._load()
        kernel = SimKernel(self.name, self._world, self.clock, self._watcher.fail)
        self.loop = LimitedLoop(self._world, self.clock, kernel, 0, self._watcher.fail)
        self.load = LoadMeter()
        self.reserve_ms = self._options.engine.lease_budget.reserve_ms
        self.reports: dict[NodeName, peer_pb2.NodeReport] = {}
        """The newest of each node, including this one."""
        self.loop.call_later(self._rng.between(0, REPORT_S), self._report)

    def _report(self) -> None:
        """Models `NodeReporter.build`."""
        report = self.reports[self.name] = peer_pb2.NodeReport(
            node=self.name,
            feature_level=self.min_level,
            free_bytes=self.disk.free_bytes(),
            streams=len(self.waiters.streams),
            busy_with_members=self.load.busy,
            overloaded=self.load.overloaded,
        )
        busy = sum(one.busy_with_members for one in self.reports.values())
        self.replica.leader.context.busy = self.load.busy or 2 * busy > len(self.reports)
        envelope = peer_pb2.Envelope(node_message=peer_pb2.NodeMessage(node_report=report))
        for peer in self._options.nodes:
            self._network.send(self.name, peer, envelope)
        self.loop.call_later(REPORT_S, self._report)

    def _die(self) -> None:
        super()._die()
        self.loop.kill()

    def freeze(self, *, machine: bool) -> None:
        super().freeze(machine=machine)
        self.loop.freeze()

    def thaw(self) -> None:
        super().thaw()
        self.loop.thaw()

    def _step(self, generation: int, planned_us: int) -> None:
        if planned_us == self._next_step_us:
            self.loop.spend(STEP_COST, partial(super()._step, generation, planned_us))

    def receive(self, peer: NodeName, envelope: peer_pb2.Envelope) -> None:
        if envelope.node_message.HasField("node_report"):
            self.reports[peer] = envelope.node_message.node_report
        self.loop.spend(PEER_COST, partial(super().receive, peer, envelope))

    def link_up(self, peer: NodeName) -> None:
        self.loop.spend(PEER_COST, partial(super().link_up, peer))

    def link_down(self, peer: NodeName) -> None:
        self.loop.spend(PEER_COST, partial(super().link_down, peer))

    def dispatch(self, call: Callable[[SimNode], None]) -> None:
        work = partial(super().dispatch, call)
        for _ in range(REQUEST_TURNS):
            work = partial(self.loop.spend, REQUEST_COST / REQUEST_TURNS, work)
        work()

    def _complete_requests(self, events: Sequence[Event]) -> None:
        if changes := sum(not isinstance(event, Renewed) for event in events):
            self.loop.spend(EVENT_COST * changes)
        super()._complete_requests(events)
