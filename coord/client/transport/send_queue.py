"""Orders the heartbeats of an event loop's members when there is no capacity for all of them.

A heartbeat that waits in a socket or at a node uses up the lease that it is to renew, because that
counts from the sending. One that waits here costs nothing. So in overload only some of a node's
members may have an unanswered heartbeat, and the answers let the next members send:

1. Primaries go first, in the order in which their leases end.
2. A primary whose answer would come too late counts as any other member.
3. The others get turns while no primary is short of time.

The members' answers together also show whether a node, a single connection or everything is slow,
which one member could only find out by further heartbeats.

It only delays heartbeats, so no rule of the lease depends on it.
"""

import asyncio
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from itertools import count
from math import ceil, inf
from typing import Final
from weakref import WeakValueDictionary

from coord.client.lease.cadence import OVERLOAD_STEPS
from coord.net.overload import STREAMS_MIN, LoadMeter

UNANSWERED_SHARE, UNANSWERED_MIN = 1 / 9, 3
"""How many of a node's members may wait for its answer. More would only make each answer later."""
ANSWER_MAX_LEASES: Final = 1 / 7
"""Up to this, the time for an answer may be due to the network or the disks. So as many members may
wait as it takes for each to renew `RENEWALS` times in a lease."""
RENEWALS, RENEWALS_DROPPING = 1.85, 1.0
"""Once some primaries have to be dropped, prompt answers to the others matter more."""
REFILL_PART: Final = 1 / 3
POLL_S: Final = 0.05
DRAIN_SHARE: Final = 0.07
"""After an overload, this share of the members may send at each poll, whatever is unanswered."""
SILENT_S: Final = 0.4
"""A node that answers none of many members for this long is not merely busy."""
LEASE_MIN_MS: Final = 1500
"""Members with a shorter lease cannot wait that long, and do not use the queue."""
LOW_RANK_LEASES: Final = 20
"""For this long, a member that has lost its lease ranks below all that have not."""
PREFERRED_SHARE: Final = 0.42
"""While capacity is lacking, up to this share of the primaries keeps a reserve of time."""
RENEWALS_MIN: Final = 1.35
"""With fewer answers than this for each member and lease, not all can renew in time."""
SHORT_S: Final = 1.0
"""Once a primary was too late, time counts as short until this long after the overload."""
FAILURES_MIN, STREAM_FAILURES_S = 3, 4.0
"""This many streams that end in a row show that their node has died. The limits are lifted for that
at most this often."""
EARLY_LEASES: Final = 0.62
"""Meanwhile, a primary with more than this left of its lease lets the others go first."""
STALLED_S: Final = 1.8
"""After this much silence, further heartbeats would only add to the node's backlog."""


@dataclass(eq=False, slots=True)
class Sender:
    """A member's place in the queue."""

    wake: Callable[[], None]
    """Makes the member ask for its turn again."""
    spares: Callable[[], Iterable[str]]
    """The other endpoints to which it has a working stream."""
    move: Callable[[str], None]
    """Makes it ask for a turn at one of those."""
    node: "_Node | None" = None
    ticket: int = 0
    """0 unless it is waiting."""
    has_turn: bool = False
    rank: float = 0
    """Spread evenly from 0 to 1."""
    lost_s: float = -inf
    """When it was last without a lease."""
    deadline_s: float = 0
    lease_s: float = 0


@dataclass(eq=False, slots=True)
class _Waiting:
    """The members that wait for one node."""

    primaries: list[tuple[float, int, Sender]] = field(default_factory=list)
    """A heap of (order, ticket, sender). Entries with an old ticket are skipped."""
    others: OrderedDict[Sender, None] = field(default_factory=OrderedDict)
    dropped_s: float = -inf
    """When a primary was last found to be too late, or that overload was last seen."""
    preferred_rank: float = 1 - PREFERRED_SHARE
    is_far_behind: bool = False
    """Then the preferred primaries must renew before the others are stopped."""
    is_short: bool = False
    """Whether any primary is short of time, or just was. Otherwise the others get every second
    turn."""
    others_next: bool = False

    def __bool__(self) -> bool:
        return bool(self.primaries or self.others)

    def is_dropping(self, now_s: float) -> bool:
        return now_s < self.dropped_s + SHORT_S

    def all(self) -> list[Sender]:
        first = (sender for _, ticket, sender in self.primaries if ticket == sender.ticket)
        return [*first, *self.others]

    def with_lease(self, now_s: float) -> list[Sender]:
        valid = (sender for sender in self.all() if sender.deadline_s > now_s)
        return sorted(valid, key=_deadline)

    def entry(self, sender: Sender, now_s: float) -> tuple[float, int, Sender]:
        """By deadline alone, all primaries would run short together, and stopping the first would
        take the time that the rest need. So their rank counts too, but much only if capacity is
        lacking. Otherwise, favouring some would cost others their roles."""
        rank = sender.rank - (now_s < sender.lost_s + LOW_RANK_LEASES * sender.lease_s)
        is_preferred = sender.rank > self.preferred_rank
        if self.is_far_behind:
            lead = rank / 10 + is_preferred / 2
        elif self.is_dropping(now_s):
            lead = (rank + is_preferred) / 4
        else:
            lead = rank / 10
        return sender.deadline_s - lead * sender.lease_s, sender.ticket, sender

    def check_time(self, now_s: float, answer_s: float, *, limited: bool) -> None:
        if limited and self.is_dropping(now_s):
            self.dropped_s = now_s
        self.primaries = sorted(
            self.entry(one, now_s) for _, ticket, one in self.primaries if ticket == one.ticket
        )
        self.is_short = self.is_dropping(now_s) or any(
            one.deadline_s - now_s - answer_s < one.lease_s / 3 for *_, one in self.primaries
        )

    def pop(self, now_s: float, answer_s: float) -> Sender | None:
        self.others_next = not (self.others_next or self.is_short)
        while self.primaries and not (self.others and self.others_next):
            _, ticket, sender = heappop(self.primaries)
            if ticket == sender.ticket:
                needed_s = answer_s * (1.5 if self.is_dropping(now_s) else 1.1)
                if sender.deadline_s - now_s > min(needed_s, sender.lease_s / 3):
                    return sender
                self.others[sender] = None
                if sender.deadline_s > now_s - SILENT_S:  # Otherwise an outage was the cause.
                    self.dropped_s = now_s
        for sender in self.others:
            if not self.is_short or sender.deadline_s - now_s > answer_s:
                return sender
        return None


@dataclass(eq=False, slots=True)
class _Node:
    members: int = 0
    waiting: _Waiting = field(default_factory=_Waiting)
    unanswered: dict[Sender, float] = field(default_factory=dict)
    """With the time of sending."""
    answer_s: float = 0
    """A moving average over about one heartbeat of each member."""
    share: float = UNANSWERED_SHARE
    answered_up_to_s: float = -inf
    """When the newest heartbeat was sent that it has answered."""
    heard_s: float = -inf
    silent_since_s: float = inf
    overloaded: bool = False
    has_arrivals: bool = False
    failures: int = 0
    """Streams that have ended since its last answer."""

    def is_full(self, *, limited: bool, part: float = 1) -> bool:
        served = self.members - limited * len(self.waiting.others)
        return len(self.unanswered) >= part * max(UNANSWERED_MIN, self.share * served)


class SendQueue:
    """One for each event loop and cluster. It holds each member at most once."""

    def __init__(self, load: LoadMeter) -> None:
        self._loop = asyncio.get_running_loop()
        self._load = load
        self._nodes: defaultdict[str, _Node] = defaultdict(_Node)
        self._members = 0
        self._heard_s = self._answering_since_s = -inf
        """The last answer of any node, and the first since all were silent."""
        self._answers: deque[float] = deque()
        """The times of those within `SHORT_S` of the last."""
        self._unlimited_until_s = -inf
        self._tickets, self._ranks = count(1), count(0.618, 0.618)
        self._polling = False

    @staticmethod
    def of_members(cluster: str) -> "SendQueue":
        key = id(asyncio.get_running_loop()), cluster
        return _queues.setdefault(key, SendQueue(LoadMeter.of_members()))

    def serves(self, sender: Sender) -> bool:
        return sender.node is not None and self._members >= STREAMS_MIN

    # A member's events.

    def take_turn(
        self, sender: Sender, endpoint: str, left_s: float, lease_s: float, *, primary: bool
    ) -> bool:
        """Whether the member may send now. Otherwise it is woken when it may."""
        node, now_s = self._nodes[endpoint], self._loop.time()
        waiting = node.waiting
        sender.deadline_s, sender.lease_s = now_s + left_s, lease_s
        if left_s <= 0:
            sender.lost_s = now_s
        if not node.members and now_s > node.silent_since_s + STALLED_S:
            node.silent_since_s = inf  # It may have restarted since its last member left.
        if sender.node is not node:
            self.remove(sender)
            sender.node, sender.rank = node, sender.rank or next(self._ranks) % 1
            node.members += 1
            self._members += 1
        elif sender.ticket and not (primary and sender in waiting.others and left_s > lease_s / 3):
            return False
        node.unanswered.pop(sender, None)
        waiting.others.pop(sender, None)
        must_wait = self.serves(sender) and (
            (waiting.primaries if primary else waiting)
            or self._has_failed(node)
            or ((left_s <= 0 or self._is_limited(node)) and node.is_full(limited=True))
        )
        if now_s < self._unlimited_until_s and primary and not self._has_failed(node):
            must_wait = False
            if (early_s := left_s - lease_s * EARLY_LEASES) > POLL_S and not sender.has_turn:
                sender.ticket = 0
                self._loop.call_later(early_s, sender.wake)
                return False
        if sender.has_turn or not must_wait:
            node.unanswered[sender], sender.ticket = now_s, 0
            node.silent_since_s = min(node.silent_since_s, now_s)
            return True
        sender.ticket = next(self._tickets)
        if primary:
            heappush(waiting.primaries, waiting.entry(sender, now_s))
        else:
            waiting.others[sender] = None
        if not node.has_arrivals:
            node.has_arrivals = True
            self._loop.call_later(0, partial(self._give_turns, node))
        self._poll_later()
        return False

    def answered(self, sender: Sender, endpoint: str, *, overloaded: bool) -> None:
        """`overloaded` is what the node at `endpoint` says of itself."""
        node, now_s = self._nodes[endpoint], self._loop.time()
        if now_s > self._heard_s + SILENT_S:
            self._answering_since_s = now_s
        node.heard_s = self._heard_s = now_s
        self._answers.append(now_s)
        while self._answers[0] < now_s - SHORT_S:
            self._answers.popleft()
        node.overloaded, node.failures = overloaded, 0
        sent_s = sender.node.unanswered.pop(sender, None) if sender.node else None
        node.silent_since_s = now_s if node.unanswered else inf
        if sent_s is not None and sender.node is node:
            node.answer_s += (now_s - sent_s - node.answer_s) / node.members
            node.answered_up_to_s = max(node.answered_up_to_s, sent_s)
            leases = (now_s - sent_s) / sender.lease_s
            node.share = _unanswered_share(leases, dropping=node.waiting.is_dropping(now_s))
            self._give_turns(node)

    def stream_failed(self, sender: Sender) -> None:
        """A node that dies ends a stream of each member. That makes the loop late for a moment, and
        heartbeats must not wait for it, nor until the end of their own stream is read."""
        if (now_s := self._loop.time()) > self._unlimited_until_s + STREAM_FAILURES_S:
            self._unlimited_until_s = now_s + STALLED_S
        if (node := sender.node) is None:
            return
        node.unanswered.pop(sender, None)
        node.failures += 1
        if node.failures >= FAILURES_MIN:
            self._load.primaries_wait()
            for one in sorted({*node.unanswered, *node.waiting.all()} - {sender}, key=_deadline):
                if others := [name for name in one.spares() if self._nodes[name] is not node]:
                    self.remove(one)
                    one.move(min(others, key=lambda name: self._nodes[name].members))

    def remove(self, sender: Sender) -> None:
        if node := sender.node:
            node.members -= 1
            self._members -= 1
            node.unanswered.pop(sender, None)
            node.waiting.others.pop(sender, None)
            sender.node, sender.ticket = None, 0

    # What the answers show.

    @property
    def all_silent(self) -> bool:
        now_s = self._loop.time()
        used = [node for node in self._nodes.values() if node.members]
        return len(used) > 1 and all(self._is_silent(node, now_s) for node in used)

    def needs_search(self, sender: Sender, waited_s: float) -> bool:
        """Whether further paths are worth trying for a heartbeat that has waited this long. That is
        not so if its node is working through earlier ones, or if this queue will move it."""
        node, now_s = sender.node, self._loop.time()
        if node is None or not (sender.ticket or sender in node.unanswered):
            return True
        self._poll_later()
        if self._is_silent(node, self._heard_s):
            return self._fastest(sender.spares())[0] == inf
        overtaken = node.answered_up_to_s > now_s - waited_s + max(
            node.answer_s, POLL_S, 8 * self._load.late_s
        )
        return overtaken or self._is_silent(node, now_s)

    def _is_silent(self, node: _Node, at_s: float) -> bool:
        """A heartbeat and its answer need several turns of this loop, and each may be late."""
        usual_s = max(SILENT_S, 2 * min(node.answer_s, SILENT_S)) + 8 * self._load.late_s
        return at_s > node.silent_since_s + usual_s

    def _has_failed(self, node: _Node) -> bool:
        """Whether others answer and it does not. After an election, one is always the first."""
        settled = self._loop.time() > self._answering_since_s + SILENT_S / 2
        return settled and self._is_silent(node, self._heard_s)

    def _fastest(self, endpoints: Iterable[str]) -> tuple[float, str]:
        """The usual time for an answer, at the fastest of these nodes that are answering."""
        now_s, since_s = self._loop.time(), self._heard_s - SILENT_S
        times = (
            (node.answer_s, name)
            for name in endpoints
            if (node := self._nodes.get(name))
            and node.heard_s > since_s
            and not self._is_silent(node, now_s)
        )
        return min(times, default=(inf, ""))

    def _least_used(self, endpoints: Iterable[str]) -> str:
        """Of those that have not been slow or silent lately. A node with few members is seldom
        heard, and without it a few faults would gather all members on one node."""
        now_s = self._loop.time()
        counts = (
            (node.members, name)
            for name in endpoints
            if not self._is_silent(node := self._nodes[name], now_s)
            and (node.answer_s < SILENT_S or node.heard_s < now_s - STALLED_S)
        )
        return min(counts, default=(0, ""))[1]

    def _is_limited(self, node: _Node) -> bool:
        if self._loop.time() < self._unlimited_until_s:
            return False
        is_stalled = self._loop.time() > node.silent_since_s + STALLED_S
        return self._load.slowed_by_members or (self.all_silent if is_stalled else node.overloaded)

    def _check_capacity(self, node: _Node, now_s: float) -> None:
        """The rate of answers shows how many primaries can be kept. The limit on unanswered
        heartbeats must not cost those their roles: it falls whenever answers are late."""
        waiting = node.waiting
        waiting.is_far_behind = False
        if not (waiting.primaries and node.members):
            return
        renewals = len(self._answers) / SHORT_S * waiting.primaries[0][2].lease_s / self._members
        waiting.preferred_rank = 1 - min(PREFERRED_SHARE, renewals / RENEWALS_MIN)
        # The backlog of an election passes by itself.
        is_settled = now_s > self._answering_since_s + STALLED_S
        if is_ample := renewals > RENEWALS:
            waiting.dropped_s = -inf
        elif is_settled and renewals < RENEWALS_MIN and self._is_limited(node):
            waiting.is_far_behind = len(waiting.primaries) > node.members / 4
        is_lacking = waiting.is_far_behind or waiting.is_dropping(now_s)
        if self._is_silent(node, now_s) or not (is_ample or is_lacking):
            return
        for one in waiting.with_lease(now_s):
            spare_s = one.deadline_s - now_s - node.answer_s
            if spare_s > one.lease_s / 4:
                break
            is_primary = one not in waiting.others
            if is_ample or (is_primary and spare_s > 0 and one.rank > waiting.preferred_rank):
                self._give_turn(one)

    # Turns.

    def _give_turns(self, node: _Node) -> None:
        """In overload, heartbeats go in batches, which costs far less: when further ones become
        due, or when most of the last batch is answered."""
        has_arrivals, node.has_arrivals = node.has_arrivals, False
        if not node.waiting:
            return
        limited = self._is_limited(node)
        if limited and not has_arrivals and node.is_full(limited=True, part=REFILL_PART):
            return
        while node.waiting and not node.is_full(limited=limited):
            if (sender := node.waiting.pop(self._loop.time(), node.answer_s)) is None:
                return
            self._give_turn(sender)

    def _give_turn(self, sender: Sender) -> None:
        if sender.node is not None:
            sender.node.waiting.others.pop(sender, None)
        sender.ticket, sender.has_turn = 0, True
        try:
            sender.wake()
        finally:
            sender.has_turn = False

    def _poll_later(self) -> None:
        if not self._polling:
            self._polling = True
            self._loop.call_later(POLL_S, self._poll)

    def _poll(self) -> None:
        self._polling, now_s = False, self._loop.time()
        for node in list(self._nodes.values()):
            if self._has_failed(node):
                # After a stall, the nodes need different times for their backlogs.
                is_sure = now_s > max(self._answering_since_s, node.silent_since_s) + STALLED_S
                senders = [*node.unanswered, *node.waiting.all()]
                self._leave([one for one in senders if is_sure or one.deadline_s > now_s], inf)
            elif node.answer_s > max(2 * SILENT_S, 2 * self._fastest(self._nodes)[0]):
                self._leave(node.waiting.with_lease(now_s), node.answer_s)
            if node.waiting:
                self._poll_later()
                self._load.keep_measuring()
                answers = now_s < node.heard_s + SHORT_S
                limited = answers and self._is_limited(node)
                self._check_capacity(node, now_s)
                node.waiting.check_time(now_s, node.answer_s, limited=limited)
                if node.waiting.is_short or len(node.waiting.primaries) > node.members / 4:
                    self._load.primaries_wait()
                if not self._is_limited(node):
                    for one in node.waiting.with_lease(now_s)[: ceil(DRAIN_SHARE * node.members)]:
                        self._give_turn(one)
                self._give_turns(node)

    def _leave(self, senders: list[Sender], slow_s: float) -> None:
        """Moves them to a node that answers in half of that time."""
        for sender in sorted(senders, key=_deadline):
            spares = list(sender.spares())
            answer_s, endpoint = self._fastest(spares)
            if 2 * answer_s < slow_s:
                self.remove(sender)
                sender.move(self._least_used(spares) or endpoint)
            elif sender.ticket and slow_s == inf and not self.all_silent:
                self._give_turn(sender)  # It then searches for a path as usual.


def _deadline(sender: Sender) -> tuple[float, float]:
    return sender.deadline_s, sender.rank


def _unanswered_share(answer_leases: float, *, dropping: bool) -> float:
    if answer_leases > 1.5 * ANSWER_MAX_LEASES:
        return UNANSWERED_SHARE
    cycle_leases = min(answer_leases, ANSWER_MAX_LEASES) + 1 / OVERLOAD_STEPS
    needed = cycle_leases * (RENEWALS_DROPPING if dropping else RENEWALS)
    return max(UNANSWERED_SHARE, needed / max(1, answer_leases / ANSWER_MAX_LEASES))


_queues: WeakValueDictionary[tuple[int, str], SendQueue] = WeakValueDictionary()
"""By the id of the loop, which a queue keeps alive, and the cluster."""
