"""Many primaries in one process, with real trackers and a model of the nodes. The lease is 3 s."""

import heapq
import itertools
from functools import partial
from types import SimpleNamespace

import pytest

from coord.client.session import Demote, LeaseTracker, SendHeartbeat
from coord.client.transport import send_queue
from coord.client.transport.send_queue import Sender, SendQueue
from tests.support.client.trackers import S1, only, sequence


class Member:
    def __init__(self, world, node):
        self.world, self.node, self.tracker = world, node, LeaseTracker()
        self.sender = Sender(self.tick, lambda: sorted(set("abc") - {self.node}), self.move)
        self.connected, self.wake_at = True, None

    def start(self):
        now, tracker = self.world.now, self.tracker
        opened = tracker.opened(now, S1, lease_ms=3000, heartbeat_ms=1000, drift_ppm=0)
        tracker.acked(now, S1, sequence(opened))
        tracker.tick(now, wall_ms=now)
        tracker.attach(lambda: 0, self.take_turn, awaits_start=False)
        self.run(tracker.roles(now, S1, 1, {0: 1}))

    def take_turn(self, left_ms, lease_ms, primary):
        return self.world.queue.take_turn(
            self.sender, self.node, left_ms / 1000, lease_ms / 1000, primary=primary
        )

    def tick(self):
        self.tracker.set_overloaded(self.world.overloaded, takes_turns=True)
        self.run(self.tracker.tick(self.world.now))

    def move(self, node):
        self.node = node
        self.run(self.tracker.stream_lost(self.world.now))

    def answer(self, node, number):
        self.world.queue.answered(self.sender, node, overloaded=False)
        self.run(self.tracker.acked(self.world.now, S1, number))

    def run(self, actions):
        world = self.world
        for heartbeat in only(SendHeartbeat, actions):
            world.sent += 1
            if self.connected and self.node not in world.frozen:
                answer = partial(self.answer, self.node, heartbeat.sequence)
                world.call_at(world.work(1) + world.latency_ms + world.extra_ms[self.node], answer)
        for lost in only(Demote, actions):
            world.work(0.5)
            self.run(self.tracker.stopped(world.now, lost.slot, lost.term))
        if (at := self.tracker.wake_at()) not in (None, self.wake_at):
            self.wake_at = at
            world.call_at(at, lambda: self.wake_at == at and self.tick())


class World:
    """The event loop, its load meter, and the CPU that all heartbeats and demotions share."""

    def __init__(self, monkeypatch, apart_ms=8):
        monkeypatch.setattr(send_queue, "asyncio", SimpleNamespace(get_running_loop=lambda: self))
        self.now = self.free_at = self.sent = self.late_s = 0
        self.per_second, self.latency_ms, self.frozen, self.overloaded = 200, 50, "", False
        self.extra_ms = dict.fromkeys("abc", 0)
        self.events, self.order, self.queue = [], itertools.count(), SendQueue(self)
        self.members = [Member(self, "abc"[number % 3]) for number in range(120)]
        for number, member in enumerate(self.members):
            self.call_at(number * apart_ms, member.start)
        self.run(3)

    def time(self):
        return self.now / 1000

    @property
    def slowed_by_members(self):
        return self.overloaded

    def keep_measuring(self):
        pass

    primaries_wait = keep_measuring

    def call_at(self, at, call):
        heapq.heappush(self.events, (at, next(self.order), call))

    def call_later(self, wait_s, call):
        self.call_at(self.now + round(wait_s * 1000), call)

    def work(self, units):
        self.free_at = max(self.free_at, self.now) + int(units * 1000) // self.per_second
        return self.free_at

    def run(self, seconds):
        """Returns how many heartbeats were sent."""
        end, self.sent = self.now + seconds * 1000, 0
        while self.events[0][0] < end:
            at, _, call = heapq.heappop(self.events)
            self.now = max(self.now, at)
            call()
        self.now = end
        return self.sent

    @property
    def primaries(self):
        return sum(member.tracker.is_primary(0, self.now) for member in self.members)


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


@pytest.mark.parametrize("latency_ms", [50, 750, 1500])
def test_nodes_that_are_only_far_away_or_sync_slowly_get_every_heartbeat(world, latency_ms):
    world.latency_ms = latency_ms
    world.run(5)
    assert world.run(10) == 1200
    assert world.primaries == 120


def test_a_long_way_to_overloaded_nodes_costs_no_role_while_their_capacity_suffices(world):
    world.latency_ms, world.overloaded = 350, True
    world.run(20)
    assert world.primaries == 120


def test_the_members_of_a_slower_node_get_their_part_of_the_capacity(world):
    world.per_second, world.extra_ms["a"], world.overloaded = 90, 300, True
    world.run(15)
    assert world.primaries == 120


def test_in_overload_heartbeats_are_sent_at_few_instants(world):
    world.per_second, world.overloaded = 1000, True
    world.run(5)
    assert sum(world.run(0.01) > 0 for _ in range(300)) <= 25


def test_a_node_that_has_come_back_gets_members_at_the_next_fault(world):
    for world.frozen in ("a", "", "b"):
        if not world.frozen:
            world.queue.answered(world.members[0].sender, "a", overloaded=False)
        world.run(5)
    assert world.primaries == 120
    assert sum(member.node == "a" for member in world.members) >= 15


@pytest.mark.parametrize("returning", range(0, 120, 30))
def test_so_does_a_node_to_which_a_single_member_has_returned(world, returning):
    world.frozen = "a"
    world.run(5)
    world.frozen = ""
    world.call_at(world.now + returning * 8, partial(world.members[returning].move, "a"))
    world.run(5)
    world.frozen = "b"
    world.run(5)
    assert world.primaries == 120
    assert sum(member.node == "a" for member in world.members) >= 50


@pytest.mark.slow
@pytest.mark.parametrize(("per_second", "kept"), [(70, 120), (50, 48), (44, 30)])
def test_primaries_keep_their_roles_as_far_as_the_capacity_allows(world, per_second, kept):
    world.per_second, world.overloaded = per_second, True
    world.run(30)
    assert world.primaries >= kept
    world.per_second, world.overloaded = 200, False
    world.run(6)
    assert all(member.tracker.authority.until_ms > world.now for member in world.members)


@pytest.mark.parametrize("overloaded", [False, True])
def test_the_members_of_a_frozen_node_move_and_the_others_stay(world, overloaded):
    world.frozen, world.overloaded = "a", overloaded
    world.run(5)
    assert world.primaries == 120
    assert {member.node for member in world.members[1::3]} == {"b"}


def test_members_that_all_send_at_one_instant_leave_a_frozen_node_in_time(monkeypatch):
    world = World(monkeypatch, apart_ms=0)
    world.per_second, world.frozen = 10_000, "a"
    world.run(1.5)
    for member in world.members[::3]:
        assert not world.queue.needs_search(member.sender, waited_s=0.5)
    world.run(4)
    assert world.primaries == 120


def test_stalled_nodes_get_little_more_than_two_heartbeats_of_each_member(world):
    world.frozen = "abc"
    assert world.run(4) < 2.5 * 120


def test_only_a_heartbeat_that_later_ones_have_overtaken_needs_another_path(world):
    member = world.members[0]
    member.connected = False
    world.run(0.5)
    assert world.queue.needs_search(member.sender, waited_s=0.5)
    world.per_second = 20
    world.run(1)
    assert not world.queue.needs_search(member.sender, waited_s=0.5)


def test_members_that_were_too_late_wait_for_the_end_of_the_overload(world):
    world.per_second, world.overloaded = 44, True
    world.run(10)
    world.per_second = 70
    world.run(20)
    with_lease = sum(member.tracker.authority.until_ms > world.now for member in world.members)
    assert with_lease < 60


def test_members_try_again_once_no_primary_is_left_to_learn_of_the_overloads_end(world):
    world.per_second, world.overloaded = 44, True
    world.run(10)
    world.latency_ms = 4000
    world.run(6)
    assert world.primaries == 0
    world.per_second, world.latency_ms = 200, 50
    world.run(15)
    assert all(member.tracker.authority.until_ms > world.now for member in world.members)


@pytest.mark.parametrize(("failed", "moves"), [(2, False), (3, True)])
def test_a_few_ended_streams_move_all_unanswered_heartbeats_of_their_node(world, failed, moves):
    world.frozen = "a"
    world.run(0.3)
    for member in world.members[::3][-failed:]:
        world.queue.stream_failed(member.sender)
        member.move("b")
    assert (world.members[0].node != "a") == moves
    world.run(5)
    assert world.primaries == 120


def test_a_late_process_favours_no_primary_while_there_is_capacity_for_all(world):
    world.run(3)
    world.late_s, world.per_second, world.overloaded = 0.08, 66, True
    world.run(10)
    assert world.primaries == 120


@pytest.mark.parametrize("after_outage", [False, True])
def test_a_late_process_keeps_a_third_of_its_primaries_on_little_capacity(world, after_outage):
    for member in world.members if after_outage else ():
        member.sender.lost_s = world.time()
    world.late_s, world.per_second, world.overloaded = 0.08, 41, True
    world.run(15)
    assert 40 <= world.primaries < 120


@pytest.mark.parametrize("delay_ms", [300, 400, 500, 600])
def test_a_short_delay_at_full_load_costs_no_role_even_at_a_slower_node(world, delay_ms):
    world.latency_ms, world.extra_ms["a"] = 150, 200
    world.late_s, world.per_second, world.overloaded = 0.04, 100, True
    world.run(4)
    world.free_at += delay_ms
    world.run(8)
    assert world.primaries == 120
