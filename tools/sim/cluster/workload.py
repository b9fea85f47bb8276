"""Replicated services: primaries write, standbys follow or lag, and members have limits."""

from collections import defaultdict, deque
from dataclasses import replace

from coord.core.commands import SetPromotable
from coord.core.ids import MemberId, SlotIndex, Term
from coord.core.planning.ranking import DEGRADED, HEALTHY
from tools.sim.cluster.member import SimMember
from tools.sim.env.clock import SECOND
from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.context import FaultContext
from tools.sim.options import GroupOptions

STEP_S = 0.5
SAMPLES_KEPT = 20
"""More steps than the longest drawn lease has."""


class Workload:
    def __init__(self, sim: FaultContext, rng: SimRandomSource) -> None:
        self._sim, self._rng = sim, rng
        self._checker = sim.checker.grants
        self._running = False
        self._lagging: set[str] = set()
        self._samples: defaultdict[tuple[str, int, int], deque[tuple[int, int]]] = defaultdict(
            lambda: deque(maxlen=SAMPLES_KEPT)
        )
        """By group, slot and term: the owner's clock and progress at each step."""

    def start(self) -> None:
        """Call before the members start. The first of each group can own every slot."""
        for plan in self._sim.options.groups:
            for member in self.members(plan)[1:]:
                member.nofailover = self._rng.happens(0.15)
                member.capacity = self._rng.one_of([0, 1, 2])
        self._running = True
        self._step()

    def stop(self) -> None:
        """Writes end and every standby catches up."""
        self._running = False
        for plan in self._sim.options.groups:
            for member in self.members(plan):
                self.advance(member, self.head(plan))

    def members(self, plan: GroupOptions) -> list[SimMember]:
        return [member for member in self._sim.members if member.group == plan.name]

    def head(self, plan: GroupOptions) -> int:
        return max(self._progress(member) for member in self.members(plan))

    def advance(self, member: SimMember, progress: int) -> None:
        progress = max(progress, self._progress(member))
        self._checker.progress[member.group, member.name] = progress
        if member.report.progress != progress:
            member.report = replace(member.report, progress=progress)

    def _progress(self, member: SimMember) -> int:
        return self._checker.progress.get((member.group, member.name), 0)

    def _step(self) -> None:
        if not self._running:
            return
        for plan in self._sim.options.groups:
            head = self.head(plan)
            for member in self.members(plan):
                if self._rng.happens(0.05):
                    self._lagging ^= {member.host}
                if member.report.health == DEGRADED and self._rng.happens(0.1):
                    member.report = replace(member.report, health=HEALTHY)
                if member.primary_terms() and not member.frozen:
                    self._write(plan, member, head)
                else:
                    self.advance(member, 0 if member.host in self._lagging else head)
        self._sim.world.after(STEP_S * self._sim.options.time_scale * SECOND, self._step)

    def _write(self, plan: GroupOptions, member: SimMember, head: int) -> None:
        self.advance(member, head + self._rng.integer(0, 10))
        if self._rng.happens(0.02):
            member.report = replace(member.report, health=DEGRADED)
        if plan.synchronous and self._rng.happens(0.3):
            self._set_promotable(plan, member)
        # The lease proves that a heartbeat sent at this time or later was acknowledged.
        sent_ms = member.tracker.authority.until_ms - member.tracker.lease_ms
        for slot, term in member.primary_terms().items():
            samples = self._samples[plan.name, slot, term]
            while samples and samples[0][0] < sent_ms:
                self._checker.acknowledged[plan.name, slot, term] = samples.popleft()[1]
            samples.append((member.clock.peek_member_ms(), member.report.progress))

    def _set_promotable(self, plan: GroupOptions, primary: SimMember) -> None:
        """Records the promotable standbys, which the log format calls "heirs"."""
        in_sync = [m.name for m in self.members(plan) if m.host not in self._lagging]
        command = SetPromotable(
            request_id=self._sim.request_id("heirs"),
            group=plan.name,
            slot=SlotIndex(0),
            term=Term(primary.primary_terms()[0]),
            data="database",
            heirs=tuple(map(MemberId, dict.fromkeys([primary.name, *in_sync]))),
        )
        self._rng.one_of(self._sim.nodes).submit(command)
