"""A cluster of rules alone: one state, one lease clock, one planner, and time that tests set."""

from collections.abc import Callable, Iterable

import pytest

from coord.core import invariants
from coord.core.commands import Command, Found, Open, PutGroup, Release, Renew, Transfer
from coord.core.events import Answered, Ended, Event, Opened, Renewed
from coord.core.fsm.machine import apply, update_digest
from coord.core.ids import (
    GroupName,
    Handle,
    LogIndex,
    MemberId,
    MonoMs,
    SessionId,
    SlotIndex,
    WallMs,
)
from coord.core.leases import LeaseClock
from coord.core.planning.planner import Planner
from coord.core.planning.ranking import Probe, Report
from coord.core.planning.view import View
from coord.core.state import GroupSpec, Opening, Outcome, Session, Settings, State


class Rules:
    """A log with a leader that judges. Members are named by their ids; the group is `payments`."""

    group = GroupName("payments")

    def __init__(self) -> None:
        self.state = State()
        self.index = 0
        self.clock_ms = 0
        self.leases = LeaseClock(0)
        self.planner = Planner()
        self.reports: dict[Handle, Report] = {}
        self.probes: dict[Handle, Probe] = {}
        self.opened_ms: dict[Handle, MonoMs] = {}
        self.log: list[Command] = []
        self.sentences: list[str] = []
        self.do(Found(settings=Settings(cluster_id="c", lease_default_ms=1000)))

    # ---- the log ----

    def do(self, command: Command) -> list[Event]:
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
        assert invariants.check_step(before, self.state) == []
        return events

    def ask(self, command: Command) -> Outcome:
        """Applies a request and returns its outcome."""
        return next(e.outcome for e in self.do(command) if isinstance(e, Answered))

    # ---- people ----

    def create(self, name: str = "payments", **spec: object) -> Outcome:
        made = GroupSpec(**spec)  # type: ignore[arg-type]
        return self.ask(PutGroup(request_id=f"make {self.index}", name=GroupName(name), spec=made))

    def join(self, member: str, **facts: object) -> Session:
        """Opens a session that must succeed."""
        outcome = self.ask(self.opening(member, **facts))
        assert not outcome.error, outcome.message
        return self.state.sessions[outcome.handle]

    def opening(self, member: str, request_id: str = "", **facts: object) -> Open:
        given = {"id": SessionId(f"{member}-{self.index}".encode()), "group": self.group} | facts
        opening = Opening(member=MemberId(member), **given)  # type: ignore[arg-type]
        return Open(request_id=request_id or f"open {self.index}", opening=opening)

    def beat(self, *members: str) -> list[Event]:
        handles = tuple(int(self.session(member).handle) for member in members)
        return self.do(Renew(handles=handles, sequences=(self.index,) * len(handles)))

    def release(self, member: str, slot: int = 0) -> None:
        """The owner gives a slot up; the leader adds the successor."""
        term = self.state.groups[self.group].slots[slot].term
        released = Release(handle=self.session(member).handle, slot=SlotIndex(slot), term=term)
        command = self.planner.complete(self.view, Transfer(releases=(released,)))
        self.do(command)

    def report(self, member: str, **facts: object) -> None:
        self.reports[self.session(member).handle] = Report(**facts)  # type: ignore[arg-type]
        self.planner.touch(self.group)

    # ---- time ----

    def pass_ms(self, elapsed_ms: int, beating: Iterable[str] = ()) -> None:
        """Time goes by in steps of 50 ms; `beating` members send heartbeats; the leader acts."""
        names = tuple(beating)
        for _ in range(0, elapsed_ms, 50):
            self.clock_ms += 50
            self.leases.read(self.clock_ms)
            alive = [n for n in names if self.state.session_of(self.group, MemberId(n))]
            if alive and self.clock_ms % 300 == 0:
                self.beat(*alive)
            self.act()

    def act(self) -> None:
        """Whatever the planner decides is done, until it is content."""
        for _ in range(20):
            decisions = self.planner.plan(self.view)
            if not decisions:
                return
            for decision in decisions:
                self.sentences.append(decision.message)
                self.do(decision.command)
        raise AssertionError(f"the planner finds no rest: {self.sentences[-3:]}")

    # ---- looking ----

    @property
    def view(self) -> View:
        return View(
            state=self.state,
            leases=self.leases,
            reports=self.reports,
            probes=self.probes,
            vacant_ms=self.planner.vacant_ms,
            opened_ms=self.opened_ms,
            wall_ms=WallMs(1_700_000_000_000 + self.clock_ms),
        )

    def session(self, member: str) -> Session:
        found = self.state.session_of(self.group, MemberId(member))
        assert found is not None, f"{member} has no session"
        return found

    def primary(self, slot: int = 0) -> str:
        owner = self.state.owner_of(self.group, SlotIndex(slot))
        return owner.member if owner else ""

    def term(self, slot: int = 0) -> int:
        return self.state.groups[self.group].slots[slot].term

    def owners(self) -> list[str]:
        return [self.primary(slot) for slot in range(len(self.state.groups[self.group].slots))]


@pytest.fixture
def rules() -> Rules:
    return Rules()


@pytest.fixture
def pair(rules: Rules) -> Rules:
    """`payments` with primary `a` and standby `b`."""
    rules.create()
    rules.join("a")
    rules.act()
    rules.join("b")
    rules.act()
    assert rules.primary() == "a"
    return rules


@pytest.fixture
def make_rules() -> Callable[[], Rules]:
    return Rules
