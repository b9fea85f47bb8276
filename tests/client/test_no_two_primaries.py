"""Members among themselves, in true time: never two primaries, whatever clocks and messages do.

The lease keepers are the real ones. The coordinator is a few lines that follow the expiry rule: it
judges a session by its own clock, from when it held the newest heartbeat. Clock rates differ by as
much as is allowed; messages are late, overtake each other, and come again; processes stand still.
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

from coord.client import session
from coord.client.session import (
    Action,
    Demote,
    Promote,
    Reopen,
    SendClose,
    SendHeartbeat,
    SendReleased,
)
from coord.core.leases import expiry_wait_ms

LEASE_MS = 3000
DRIFT_PPM = 10_000
RATES = (0.99, 0.995, 1.0, 1.005, 1.01)
DELAYS_MS = (0, 0, 0, 0, 1, 5, 20, 100, 700, 3500)
WORLD_MS = 20_000
WORLDS_FOR_A_MUTANT = 400


class Violation(Exception):
    pass


@dataclass
class Session:
    id: bytes
    member: "Member"
    renewed_ms: float
    """On the coordinator's clock."""


class Coordinator:
    """One log, one slot, one judge."""

    def __init__(self, world: "World") -> None:
        self.world = world
        self.rate = world.rng.choice(RATES)
        self.index = 0
        self.term = 0
        self.owner: Session | None = None
        self.sessions: dict[bytes, Session] = {}
        self.last_roles: dict[bytes, list[tuple[int, dict[int, int]]]] = {}

    def clock(self) -> float:
        return self.world.time * self.rate

    def open(self, member: "Member") -> None:
        if any(known.member is member for known in self.sessions.values()):
            self.world.later(500, lambda: self.open(member))
            return
        opened = Session(f"s{next(self.world.numbers)}".encode(), member, self.clock())
        self.sessions[opened.id] = opened
        self.last_roles[opened.id] = []
        terms = {"lease_ms": LEASE_MS, "heartbeat_ms": LEASE_MS // 3, "drift_ppm": DRIFT_PPM}
        member.hear(lambda now: member.tracker.opened(now, opened.id, **terms))
        self.grant()

    def beat(self, session_id: bytes, sequence: int) -> None:
        known = self.sessions.get(session_id)
        if known is not None:
            self.index += 1
            known.renewed_ms = self.clock()
            member = known.member
            member.hear(lambda now: member.tracker.acked(now, session_id, sequence))
            if self.world.rng.random() < 0.3:
                self.tell_roles(known)

    def judge(self) -> None:
        for known in list(self.sessions.values()):
            if self.clock() >= known.renewed_ms + expiry_wait_ms(LEASE_MS, DRIFT_PPM):
                self.end(known.id, "expired")

    def end(self, session_id: bytes, cause: str) -> None:
        ended = self.sessions.pop(session_id, None)
        if ended is not None:
            member = ended.member
            member.hear(lambda now: member.tracker.closed(now, session_id, cause, ""))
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
            fit = [known for known in self.sessions.values() if known is not avoid]
            self.owner = self.world.rng.choice(fit or list(self.sessions.values()))
            self.term += 1
        for known in self.sessions.values():
            self.tell_roles(known)

    def tell_roles(self, to: Session) -> None:
        """Now and then a node that lags behind tells what it knows."""
        told = self.last_roles[to.id]
        told.append((self.index, {0: self.term} if self.owner is to else {}))
        index, owned = self.world.rng.choice((*told[-4:], told[-1], told[-1]))
        to.member.hear(lambda now: to.member.tracker.roles(now, to.id, index, owned))

    def ask_release(self) -> None:
        if self.owner is not None:
            owner, term = self.owner, self.term
            tracker = owner.member.tracker
            owner.member.hear(
                lambda now: tracker.release_requested(now, owner.id, 0, term, 10_000, "")
            )


@dataclass(eq=False)
class Member:
    world: "World"
    tracker: Any
    rate: float
    start_ms: int
    frozen_until: float = 0
    claimed: int | None = None
    lost: set[int] = field(default_factory=set)

    def clock(self) -> int:
        return int(self.start_ms + self.world.time * self.rate)

    def hear(self, call: Callable[[int], list[Action]]) -> None:
        self.world.send(lambda: self.now(call))

    def now(self, call: Callable[[int], list[Action]]) -> None:
        if self.world.time < self.frozen_until:
            self.world.at(self.frozen_until, lambda: self.now(call))
            return
        for action in call(self.clock()):
            self.carry_out(action)
        wake = self.tracker.wake_at()
        if wake is not None:
            self.world.later(max(0.5, (wake - self.clock()) / self.rate), self.tick)

    def tick(self) -> None:
        wake = self.tracker.wake_at()
        if wake is not None and self.clock() >= wake:
            self.now(self.tracker.tick)

    def carry_out(self, action: Action) -> None:
        coordinator, send = self.world.coordinator, self.world.send
        match action:
            case SendHeartbeat(session=session_id, sequence=sequence):
                send(lambda: coordinator.beat(session_id, sequence))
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
                    raise Violation("a primary robbed by old news")
                self.world.send(lambda: self.now(lambda now: self.tracker.stopped(now, slot, term)))


class World:
    """True time, in ms, and what happens when."""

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
        """What is sent may be late; what is sent later may come first."""
        self.later(self.rng.choice(DELAYS_MS), event)

    def run(self) -> None:
        for member in self.members:
            self.coordinator.open(member)
        for time in range(0, WORLD_MS, 20):
            self.at(time, self.coordinator.judge)
        for time in range(1000, WORLD_MS, 1500):
            self.at(time, self.rng.choice((self.coordinator.ask_release, self.freeze)))
        while self.events and self.time < WORLD_MS:
            self.time, _, event = heapq.heappop(self.events)
            event()
            self.look()

    def freeze(self) -> None:
        member = self.rng.choice(self.members)
        member.frozen_until = self.time + self.rng.choice((100, 1000, 2900, 3100, 6000))

    def look(self) -> None:
        claims = 0
        for member in self.members:
            term = member.tracker.authority.term(0, member.clock())
            if term != member.claimed:
                if member.claimed is not None:
                    member.lost.add(member.claimed)
                if term in member.lost:
                    raise Violation(f"term {term} was lost, and taken up again")
                member.claimed = term
            claims += term is not None
        if claims > 1:
            raise Violation("two primaries at the same instant")


@settings(max_examples=60, deadline=None)
@given(st.integers(0, 2**64))
def test_there_are_never_two_primaries(seed: int) -> None:
    World(session.LeaseTracker, seed).run()


MUTANTS = {
    "the lease runs from sending, not from the answer": (
        "holder_deadline_ms(sent.at_ms,",
        "holder_deadline_ms(now,",
    ),
    "it is shorter than the coordinator's wait, for clocks that drift": (
        "self.lease_ms, self._drift_ppm)",
        "self.lease_ms, 0)",
    ),
    "what was given up is never taken up again": (
        "term > self._given_up.get(slot, 0) and",
        "",
    ),
    "news older than what is known is ignored": (
        "or index < self._index",
        "",
    ),
    "a slot is taken up only while the lease runs": (
        "or now >= self._deadline",
        "",
    ),
    "being opened starts no lease": (
        "self._reopen = None\n        self._beat_at = now",
        "self._beat_at = now; self._deadline = holder_deadline_ms(now, lease_ms, drift_ppm)",
    ),
    "what ran out stays lost, though an ack comes late": (
        "if self.authority.terms and now >= self.authority.until_ms:",
        "if False:",
    ),
}
"""Safeguards of session.py, each with the code that is it and what is left without it."""


def keepers_without(safeguard: str) -> Callable[[], Any]:
    source = Path(session.__file__).read_text()
    code, rest = MUTANTS[safeguard]
    assert source.count(code) == 1, f"this is not (once) in session.py: {code}"
    mutant = types.ModuleType("mutant")
    exec(compile(source.replace(code, rest), "mutant", "exec"), mutant.__dict__)
    tracker: Callable[[], Any] = mutant.LeaseTracker
    return tracker


def violations(tracker: Callable[[], Any]) -> Iterator[str]:
    for seed in range(WORLDS_FOR_A_MUTANT):
        try:
            World(tracker, seed).run()
        except Violation as violation:
            yield str(violation)


@pytest.mark.parametrize("safeguard", MUTANTS)
def test_each_safeguard_is_missed_when_it_is_taken_out(safeguard: str) -> None:
    assert next(violations(keepers_without(safeguard)), None)
