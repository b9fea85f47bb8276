"""Simulates real lease trackers under clock drift, delayed and reordered messages, and pauses.

The coordinator is a small model of the expiry rule: it expires a session by its own clock, counting
from when it stored the newest heartbeat. Clock rates differ by the maximum allowed. There must
never be two primaries.
"""

import heapq
import random
import types
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.client.lease import tracker as rules
from coord.client.lease.actions import (
    Action,
    Demote,
    Promote,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
)
from coord.core.leases import expiry_wait_ms

pytestmark = pytest.mark.slow

LEASE_MS = 3000
DRIFT_PPM = 10_000
RATES = (0.99, 0.995, 1.0, 1.005, 1.01)
DELAYS_MS = (0, 0, 0, 0, 1, 5, 20, 100, 700, 3500)
DURATION_MS = 20_000
SEEDS_PER_MUTANT = 400


class Violation(Exception):
    pass


@dataclass
class Session:
    id: bytes
    member: "Member"
    renewed_ms: float
    """On the coordinator's clock."""


class Coordinator:
    """A coordinator with one log and one slot."""

    def __init__(self, sim: "Simulation") -> None:
        self.sim = sim
        self.rate = sim.rng.choice(RATES)
        self.index = 0
        self.term = 0
        self.owner: Session | None = None
        self.sessions: dict[bytes, Session] = {}
        self.last_roles: dict[bytes, list[tuple[int, dict[int, int]]]] = {}

    def clock(self) -> float:
        return self.sim.time * self.rate

    def open(self, member: "Member") -> None:
        if any(existing.member is member for existing in self.sessions.values()):
            self.sim.later(500, lambda: self.open(member))
            return
        opened = Session(f"s{next(self.sim.numbers)}".encode(), member, self.clock())
        self.sessions[opened.id] = opened
        self.last_roles[opened.id] = []
        terms = {"lease_ms": LEASE_MS, "heartbeat_ms": LEASE_MS // 3, "drift_ppm": DRIFT_PPM}
        member.deliver(lambda now: member.tracker.opened(now, opened.id, **terms))
        self.grant()

    def heartbeat(self, session_id: bytes, sequence: int) -> None:
        existing = self.sessions.get(session_id)
        if existing is not None:
            self.index += 1
            existing.renewed_ms = self.clock()
            member = existing.member
            member.deliver(lambda now: member.tracker.acked(now, session_id, sequence))
            if self.sim.rng.random() < 0.3:
                self.send_roles(existing)

    def expire_sessions(self) -> None:
        for existing in list(self.sessions.values()):
            if self.clock() >= existing.renewed_ms + expiry_wait_ms(LEASE_MS, DRIFT_PPM):
                self.end(existing.id, "expired")

    def end(self, session_id: bytes, cause: str) -> None:
        ended = self.sessions.pop(session_id, None)
        if ended is not None:
            member = ended.member
            member.deliver(lambda now: member.tracker.closed(now, session_id, cause, ""))
            if self.owner is ended:
                self.owner = None
                self.grant(avoid=ended)

    def released(self, session_id: bytes, term: int) -> None:
        if self.owner and (self.owner.id, self.term) == (session_id, term):
            last, self.owner = self.owner, None
            self.grant(avoid=last)

    def grant(self, avoid: Session | None = None) -> None:
        self.index += 1
        if self.owner is None and self.sessions:
            candidates = [existing for existing in self.sessions.values() if existing is not avoid]
            self.owner = self.sim.rng.choice(candidates or list(self.sessions.values()))
            self.term += 1
        for existing in self.sessions.values():
            self.send_roles(existing)

    def send_roles(self, to: Session) -> None:
        """Sometimes sends outdated roles, like a lagging node."""
        history = self.last_roles[to.id]
        history.append((self.index, {0: self.term} if self.owner is to else {}))
        index, owned = self.sim.rng.choice((*history[-4:], history[-1], history[-1]))
        to.member.deliver(lambda now: to.member.tracker.roles(now, to.id, index, owned))

    def request_release(self) -> None:
        if self.owner is not None:
            owner, term = self.owner, self.term
            tracker = owner.member.tracker
            owner.member.deliver(
                lambda now: tracker.release_requested(now, owner.id, 0, term, 10_000, "")
            )


@dataclass(eq=False)
class Member:
    sim: "Simulation"
    tracker: Any
    rate: float
    start_ms: int
    frozen_until: float = 0
    claimed: int | None = None
    lost: set[int] = field(default_factory=set)

    def clock(self) -> int:
        return int(self.start_ms + self.sim.time * self.rate)

    def deliver(self, call: Callable[[int], list[Action]]) -> None:
        self.sim.send(lambda: self.handle(call))

    def handle(self, call: Callable[[int], list[Action]]) -> None:
        if self.sim.time < self.frozen_until:
            self.sim.at(self.frozen_until, lambda: self.handle(call))
            return
        for action in call(self.clock()):
            self.execute(action)
        wake = self.tracker.wake_at()
        if wake is not None:
            self.sim.later(max(0.5, (wake - self.clock()) / self.rate), self.tick)

    def tick(self) -> None:
        wake = self.tracker.wake_at()
        if wake is not None and self.clock() >= wake:
            self.handle(self.tracker.tick)

    def execute(self, action: Action) -> None:
        coordinator, send = self.sim.coordinator, self.sim.send
        match action:
            case SendHeartbeat(session=session_id, sequence=sequence):
                send(lambda: coordinator.heartbeat(session_id, sequence))
            case SendReleased(session=session_id, term=term):
                send(lambda: coordinator.released(session_id, term))
            case SendClose(session=session_id):
                send(lambda: coordinator.end(session_id, "closed"))
            case Reopen():
                send(lambda: coordinator.open(self))
            case Promote(slot, term):
                if self.tracker.authority.term(slot, self.clock()) != term:
                    raise Violation("a promotion without authority")
            case Demote(slot, term, why):
                owner = coordinator.owner and coordinator.owner.member
                if "took the slot away" in why and (owner, coordinator.term) == (self, term):
                    raise Violation("a stale message demoted the primary")
                self.sim.send(
                    lambda: self.handle(lambda now: self.tracker.stopped(now, slot, term))
                )


class Simulation:
    """An event queue in true time, in ms."""

    def __init__(self, tracker: Callable[[], Any], seed: int) -> None:
        self.rng = random.Random(seed)
        self.numbers = count()
        self.time = 0.0
        self.events: list[tuple[float, int, Callable[[], None]]] = []
        self.coordinator = Coordinator(self)
        self.members = [
            Member(self, tracker(), self.rng.choice(RATES), self.rng.randrange(10**6))
            for _ in range(3)
        ]

    def at(self, time: float, event: Callable[[], None]) -> None:
        heapq.heappush(self.events, (time, next(self.numbers), event))

    def later(self, wait_ms: float, event: Callable[[], None]) -> None:
        self.at(self.time + wait_ms, event)

    def send(self, event: Callable[[], None]) -> None:
        """Delivers after a random delay, so messages may be reordered."""
        self.later(self.rng.choice(DELAYS_MS), event)

    def run(self) -> None:
        for member in self.members:
            self.coordinator.open(member)
        for time in range(0, DURATION_MS, 20):
            self.at(time, self.coordinator.expire_sessions)
        for time in range(1000, DURATION_MS, 1500):
            self.at(time, self.rng.choice((self.coordinator.request_release, self.freeze)))
        while self.events and self.time < DURATION_MS:
            self.time, _, event = heapq.heappop(self.events)
            event()
            self.check_invariants()

    def freeze(self) -> None:
        member = self.rng.choice(self.members)
        member.frozen_until = self.time + self.rng.choice((100, 1000, 2900, 3100, 6000))

    def check_invariants(self) -> None:
        claims = 0
        for member in self.members:
            term = member.tracker.authority.term(0, member.clock())
            if term != member.claimed:
                if member.claimed is not None:
                    member.lost.add(member.claimed)
                if term in member.lost:
                    raise Violation(f"term {term} was lost and accepted again")
                member.claimed = term
            claims += term is not None
        if claims > 1:
            raise Violation("two primaries at the same instant")


@settings(max_examples=60, deadline=None)
@given(st.integers(0, 2**64))
def test_there_are_never_two_primaries(seed: int) -> None:
    Simulation(rules.LeaseTracker, seed).run()


MUTANTS = {
    "the lease runs from sending, not from the answer": (
        "holder_deadline_ms(sent.at_ms,",
        "holder_deadline_ms(now,",
    ),
    "it is shorter than the coordinator's wait, for clocks that drift": (
        "sent.at_ms, self.lease_ms, self._drift_ppm)",
        "sent.at_ms, self.lease_ms, 0)",
    ),
    "a term that was given up is never accepted again": (
        "term > self._given_up.get(slot, 0) and",
        "",
    ),
    "outdated roles are ignored": (
        "or index < self._index",
        "",
    ),
    "a slot is accepted only while the lease is valid": (
        "if now >= at_risk_from(self._deadline, self.lease_ms):",
        "if False:",
    ),
    "opening a session starts no lease": (
        "self._opened_at = now",
        "self._deadline = holder_deadline_ms(now, lease_ms, drift_ppm); self._opened_at = now",
    ),
    "an expired term stays lost after a late ack": (
        "if self._terms and now >= self.authority.until_ms:",
        "if False:",
    ),
}
"""Safeguard -> (its code in tracker.py, the replacement that removes it)."""


def tracker_without(safeguard: str) -> Callable[[], Any]:
    source = Path(rules.__file__).read_text()
    code, replacement = MUTANTS[safeguard]
    assert source.count(code) == 1, f"expected exactly once in tracker.py: {code}"
    mutant = types.ModuleType(rules.__name__)
    exec(compile(source.replace(code, replacement), "mutant", "exec"), mutant.__dict__)
    tracker: Callable[[], Any] = mutant.LeaseTracker
    return tracker


def violations(tracker: Callable[[], Any]) -> Iterator[str]:
    for seed in range(SEEDS_PER_MUTANT):
        try:
            Simulation(tracker, seed).run()
        except Violation as violation:
            yield str(violation)


@pytest.mark.parametrize("safeguard", MUTANTS)
def test_removing_a_safeguard_causes_a_violation(safeguard: str) -> None:
    assert next(violations(tracker_without(safeguard)), None)
