"""A harness for coord.core: one state, lease clock and planner, on the test's time."""

from collections.abc import Iterable
from typing import Any

from coord.core import invariants
from coord.core.commands import (
    Command,
    InitCluster,
    Open,
    PutGroup,
    Release,
    Renew,
    SetPromotable,
    Transfer,
)
from coord.core.events import Answered, Ended, Event, Opened, Renewed
from coord.core.fsm.machine import apply, update_digest
from coord.core.ids import (
    NO_SESSION,
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    MonoMs,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.leases import LeaseClock
from coord.core.planning.former_waits import FormerWaits
from coord.core.planning.planner import Planner
from coord.core.planning.ranking import ProbeResult, Report
from coord.core.planning.view import LeaderView
from coord.core.state import GroupSpec, Opening, Outcome, Session, Settings, State


class Harness:
    """Applies commands and runs the planner, like a leader. The default group is `payments`."""

    group = GroupName("payments")

    def __init__(self) -> None:
        self.state = State()
        self.index = 0
        self.clock_ms = 0
        self.leases = LeaseClock(0)
        self.planner = Planner(self.state, self.leases.now_ms, FormerWaits())
        self.reports: dict[Handle, Report] = {}
        self.probes: dict[Handle, ProbeResult] = {}
        self.opened_ms: dict[Handle, MonoMs] = {}
        self.log: list[Command] = []
        self.messages: list[str] = []
        self.apply(InitCluster(settings=Settings(cluster_id="c", lease_default_ms=1000)))

    # ---- the log ----

    def apply(self, command: Command) -> list[Event]:
        """Applies one command as every node would, and checks the invariants."""
        before = self.state.copy()
        self.index += 1
        self.log.append(command)
        events = apply(self.state, LogIndex(self.index), command)
        update_digest(self.state, repr(command).encode(), events)
        for event in events:
            match event:
                case Opened(session):
                    self.opened_ms[session.handle] = self.leases.now_ms
                    self.leases.opened(
                        session.handle,
                        session.opened_index,
                        self.leases.now_ms,
                        session.ttl_ms,
                        session.drift_ppm,
                    )
                case Renewed(index, handles, _, _):
                    self.leases.renewed(handles, index, self.leases.now_ms)
                case Ended(session, _, _):
                    self.leases.ended(session.handle)
                case _:
                    pass
        self.planner.observe(self.view, events)
        assert invariants.check(self.state) == []
        assert check_step(before, self.state) == []
        return events

    def request(self, command: Command) -> Outcome:
        """Applies a request and returns its outcome."""
        return next(e.outcome for e in self.apply(command) if isinstance(e, Answered))

    # ---- operators and members ----

    def create(self, name: str = "payments", **spec: object) -> Outcome:
        group_spec = GroupSpec(**spec)  # type: ignore[arg-type]
        return self.request(
            PutGroup(request_id=f"make {self.index}", name=GroupName(name), spec=group_spec)
        )

    def join(self, member: str, **fields: object) -> Session:
        """Opens a session that must succeed."""
        outcome = self.request(self.opening(member, **fields))
        assert not outcome.error, outcome.message
        return self.state.sessions[outcome.handle]

    def opening(self, member: str, request_id: str = "", **fields: object) -> Open:
        values = {"id": SessionId(f"{member}-{self.index}".encode()), "group": self.group} | fields
        opening = Opening(member=MemberId(member), **values)  # type: ignore[arg-type]
        return Open(request_id=request_id or f"open {self.index}", opening=opening)

    def heartbeat(self, *members: str) -> list[Event]:
        handles = tuple(int(self.session(member).handle) for member in members)
        return self.apply(Renew(handles=handles, sequences=(self.index,) * len(handles)))

    def release(self, member: str, slot: int = 0) -> None:
        """Releases the slot, with the successor that the planner adds."""
        term = self.state.groups[self.group].slots[slot].term
        released = Release(handle=self.session(member).handle, slot=SlotIndex(slot), term=term)
        command = self.planner.complete(self.view, Transfer(releases=(released,)))
        self.apply(command)

    def report(self, member: str, **fields: object) -> None:
        self.reports[self.session(member).handle] = Report(**fields)  # type: ignore[arg-type]
        self.planner.touch(self.group)

    # ---- time ----

    def advance_ms(self, elapsed_ms: int, alive: Iterable[str] = ()) -> None:
        """Advances time in steps of 50 ms and runs the planner. Members in `alive` send
        heartbeats."""
        names = tuple(alive)
        for _ in range(0, elapsed_ms, 50):
            self.clock_ms += 50
            self.leases.read(self.clock_ms)
            live = [n for n in names if self.state.session_of(self.group, MemberId(n))]
            if live and self.clock_ms % 300 == 0:
                self.heartbeat(*live)
            self.run_planner()

    def restart_planner(self) -> None:
        """As when this node is elected again."""
        self.planner = Planner(self.state, self.leases.now_ms, self.planner.former_waits)

    def run_planner(self) -> None:
        """Applies the planner's decisions until it has none."""
        for _ in range(20):
            decisions = self.planner.plan(self.view)
            if not decisions:
                return
            for decision in decisions:
                self.messages.append(decision.message)
                self.apply(decision.command)
        raise AssertionError(f"the planner does not converge: {self.messages[-3:]}")

    # ---- queries ----

    @property
    def view(self) -> LeaderView:
        return LeaderView(
            state=self.state,
            leases=self.leases,
            reports=self.reports,
            probes=self.probes,
            vacant_ms=self.planner.vacant_ms,
            former_since_ms=self.planner.former_waits.since_ms,
            opened_ms=self.opened_ms,
            wall_ms=WallMs(1_700_000_000_000 + self.clock_ms),
        )

    def session(self, member: str) -> Session:
        session = self.state.session_of(self.group, MemberId(member))
        assert session is not None, f"{member} has no session"
        return session

    def primary(self, slot: int = 0) -> str:
        owner = self.state.owner_of(self.group, SlotIndex(slot))
        return owner.member if owner else ""

    def term(self, slot: int = 0) -> int:
        return self.state.groups[self.group].slots[slot].term

    def owners(self) -> list[str]:
        return [self.primary(slot) for slot in range(len(self.state.groups[self.group].slots))]


def set_promotable(
    cluster: Any, *heirs: str, data: str = "db-1", term: int | None = None
) -> Outcome:
    slot = cluster.state.groups[cluster.group].slots[0]
    outcome: Outcome = cluster.request(
        SetPromotable(
            request_id=f"heirs {cluster.index}",
            group=cluster.group,
            slot=SlotIndex(0),
            term=Term(slot.term if term is None else term),
            data=data,
            heirs=tuple(MemberId(heir) for heir in heirs),
        )
    )
    return outcome


def check_step(before: State, after: State) -> list[str]:
    """Checks a state against a later one: terms only increase, and each term has one owner."""
    violations: list[str] = []
    if after.last_term < before.last_term:
        violations.append(
            f"the highest term fell from {before.highest_term} to {after.highest_term}"
        )
    for name, group in before.groups.items():
        later = after.groups.get(name)
        if later is None or later.created_at_ms != group.created_at_ms:
            continue
        for index, (old, new) in enumerate(zip(group.slots, later.slots, strict=False)):
            if new.term < old.term and new.term != 0:
                violations.append(f"{name}/{index}: term fell from {old.term} to {new.term}")
            if new.term == old.term and old.owner != new.owner and new.owner != NO_SESSION:
                violations.append(f"{name}/{index}: term {new.term} has two owners")
    return violations
