"""CPU time of the planner for 1,000 groups, without nodes.

Each group has five members. A pass is measured when every group has to be evaluated, when all
primaries have died, and when one group has changed.
"""

import time

from coord.core.commands import Command, InitCluster, Open, PutGroup, Renew
from coord.core.events import Ended, Opened, Renewed
from coord.core.fsm.machine import apply
from coord.core.ids import GroupName, Handle, LogIndex, MemberId, SessionId
from coord.core.leases import LeaseClock
from coord.core.planning.former_waits import FormerWaits
from coord.core.planning.planner import Decision, Planner
from coord.core.planning.view import LeaderView
from coord.core.state import GroupSpec, Opening, Settings, State
from coord.daemon.gc_tuning import tune_gc
from coord.interfaces import NodeMs

GROUPS, MEMBERS = 1_000, 5
LEASE_MS = 1_000


class Leader:
    """The state machine and planner as a leader runs them, without a network."""

    def __init__(self) -> None:
        self.state, self.leases = State(), LeaseClock(NodeMs(0))
        self.planner = Planner(self.state, self.leases.now_ms, FormerWaits())
        self.now_ms = NodeMs(0)
        self.passes_ms: list[float] = []
        self.commit(InitCluster(settings=Settings(cluster_id="bench", lease_default_ms=LEASE_MS)))

    @property
    def view(self) -> LeaderView:
        return LeaderView(state=self.state, leases=self.leases)

    def commit(self, command: Command) -> None:
        events = apply(self.state, LogIndex(self.state.applied + 1), command)
        for event in events:
            match event:
                case Opened(session):
                    held = (session.opened_index, self.leases.now_ms)
                    self.leases.opened(session.handle, *held, session.ttl_ms, session.drift_ppm)
                case Renewed(index, handles, _, _):
                    self.leases.renewed(handles, index, self.leases.now_ms)
                case Ended(session, _, _):
                    self.leases.ended(session.handle)
                case _:
                    pass
        self.planner.observe(self.view, events)

    def advance_clock(self, ms: int) -> None:
        for _ in range(0, ms, 100):
            self.now_ms += 100
            self.leases.read(self.now_ms)

    def plan_until_idle(self) -> float:
        """Plan until nothing is left to decide, and return the total CPU time in ms."""
        first = len(self.passes_ms)
        while True:
            started = time.process_time()
            decisions: list[Decision] = self.planner.plan(self.view)
            self.passes_ms.append((time.process_time() - started) * 1000)
            for decision in decisions:
                self.commit(decision.command)
            due_ms = self.planner.next_due_ms()
            if not decisions and (due_ms is None or due_ms > self.leases.now_ms):
                return sum(self.passes_ms[first:])


async def measure(quick: bool) -> dict[str, float]:
    leader = Leader()
    for number in range(GROUPS):
        group = GroupName(f"group-{number}")
        leader.commit(PutGroup(request_id="", name=group, spec=GroupSpec()))
        for member in range(MEMBERS):
            session = SessionId(f"{number}/{member}".encode())
            opening = Opening(id=session, group=group, member=MemberId(f"member-{member}"))
            leader.commit(Open(request_id="", opening=opening))
    leader.plan_until_idle()
    leader.passes_ms.clear()
    tune_gc()  # As every node does.

    leader.planner = Planner(leader.state, leader.leases.now_ms, FormerWaits())
    whole_ms = leader.plan_until_idle()
    leader.planner.touch(GroupName("group-1"))
    changed_ms = leader.plan_until_idle()
    for _ in range(1 if quick else 3):
        dead_primaries = {group.slots[0].owner for group in leader.state.groups.values()}
        leader.advance_clock(LEASE_MS // 2)
        survivors: list[Handle] = [
            handle for handle in leader.state.sessions if handle not in dead_primaries
        ]
        leader.commit(Renew(handles=tuple(survivors), sequences=(1,) * len(survivors)))
        leader.advance_clock(LEASE_MS * 6 // 10)
        leader.plan_until_idle()
    return {
        "groups": GROUPS,
        "members": MEMBERS,
        "pass_ms": round(max(leader.passes_ms), 1),
        "passes": len(leader.passes_ms),
        "all_looked_at_ms": round(whole_ms, 1),
        "one_changed_ms": round(changed_ms, 2),
    }
