"""HedgedStreams and its parts: which paths a member tries, and when. Time is simulated."""

from types import SimpleNamespace

import pytest

from coord.api.v1 import member_pb2
from coord.client.lease.records import Lease
from coord.client.transport import hedged_streams, path_search
from coord.client.transport.endpoints import PREFERRED_RETRY_MS, Endpoints
from coord.client.transport.hedged_streams import HedgedStreams
from coord.client.transport.hedging import (
    EXPIRED_PAUSE_MS,
    SPARE_IDLE_MS,
    UNANSWERED_MAX,
    UNANSWERED_NEW_MAX,
    Unanswered,
)
from tests.support.randomness import FixedRandom

Response = member_pb2.SessionResponse
WAITING = Response(waiting=member_pb2.Waiting())


class FakeStream:
    """A stream whose replies the test controls."""

    def __init__(self, member, endpoint, on_message, on_end):
        self.endpoint = endpoint
        self.received = []
        self.responsive_for_s = 0.0
        self.closed = self.discarded = False
        self.connected = True
        self._member, self._on_message, self._on_end = member, on_message, on_end

    def put(self, request):
        self.received += request.beats.beats
        if self.endpoint in self._member.waiting and request.beats.accept_waiting:
            self.reply(WAITING)

    def responsive_s(self):
        return self.responsive_for_s

    def discard_connection(self):
        self.discarded = True

    def reply(self, response):
        self._on_message(self, response)

    def ack(self, index=-1, overloaded=False):
        ack = member_pb2.Ack(sequence=self.received[index].sequence)
        self.reply(
            Response(
                acks=member_pb2.Acks(acks=[ack], overloaded=overloaded, most_nodes_busy=overloaded)
            )
        )

    def end(self):
        self._on_end(self, None)

    def close(self):
        self.closed = True


class Member:
    """Pool, clock, event loop and lease for one HedgedStreams. Its lease began at 0."""

    is_asking = False

    def __init__(self, names, lease_ms=3000, failsafe=False, spares=0):
        self.endpoints = Endpoints(list(names), FixedRandom())
        self.clock = self
        self.now = 0
        self.opened = []
        self.hedged_at = []
        self.waiting = ""
        """The nodes that answer with Waiting if a heartbeat accepts it."""
        self.connected = ""
        self.spares = spares
        self.unanswered = Unanswered()
        self._timers = []
        self._sent_at = []
        self._lease = Lease(lease_ms, lease_ms, lease_ms // 3, failsafe)
        self.streams = HedgedStreams(
            self,
            on_message=self._handle,
            on_connected=lambda: None,
            on_error=lambda error: None,
            on_hedge=lambda: self.heartbeat(hedge=True),
            lease=lambda: self._lease,
        )
        self.streams.connect()
        self.first = self.opened[0]
        self.first.reply(Response(opened={"lease": {"seconds": lease_ms // 1000}}))

    @property
    def tried(self):
        return "".join(one.endpoint for one in self.opened)

    def member_ms(self):
        return self.now

    def stream(self, endpoint, on_message, on_end):
        self.opened.append(FakeStream(self, endpoint, on_message, on_end))
        return self.opened[-1]

    def engine_s(self):
        return self.now / 1000

    time = engine_s

    def spare_endpoints(self):
        return list(self.endpoints)

    def spare_check_ms(self):
        return SPARE_IDLE_MS

    def is_connected(self, endpoint):
        return endpoint in self.connected

    def call_later(self, wait_s, callback, *args):
        timer = SimpleNamespace(at=self.now + round(wait_s * 1000), run=lambda: callback(*args))
        timer.cancel = lambda: setattr(timer, "run", lambda: None)
        self._timers.append(timer)
        return timer

    def run_until(self, at):
        while due := [timer for timer in self._timers if timer.at <= at]:
            timer = min(due, key=lambda timer: timer.at)
            self._timers.remove(timer)
            self.now = max(self.now, timer.at)
            timer.run()
        self.now = at

    def heartbeat(self, at=None, hedge=False):
        self.run_until(self.now if at is None else at)
        self.hedged_at += [self.now] * hedge
        beat = member_pb2.Beat(sequence=len(self._sent_at))
        self._sent_at.append(self.now)
        self.streams.send(member_pb2.SessionRequest(beats={"beats": [beat]}), hedge=hedge)

    def keep_renewing(self, main, until):
        for at in range(self.now + 1000, until + 1, 1000):
            self.heartbeat(at)
            main.ack()

    def others_try(self, endpoint, *, new=False):
        """Other members of the process make as many attempts as are allowed."""
        attempts = [object() for _ in range(UNANSWERED_NEW_MAX if new else UNANSWERED_MAX)]
        for attempt in attempts:
            self.unanswered.add(attempt, endpoint, new=new, until_s=60)
        return attempts

    def _handle(self, response):
        for ack in response.acks.acks:
            ends_ms = self._sent_at[ack.sequence] + self._lease.length_ms
            self._lease = self._lease._replace(ends_ms=max(ends_ms, self._lease.ends_ms))


@pytest.fixture
def create(monkeypatch):
    def create(*args, **options):
        member = Member(*args, **options)
        fake = SimpleNamespace(get_running_loop=lambda: member)
        for module in (hedged_streams, path_search):
            monkeypatch.setattr(module, "asyncio", fake)
        return member

    return create


def test_an_acknowledged_heartbeat_is_not_hedged(create):
    member = create("abc")
    member.heartbeat(1000)
    member.first.ack()
    member.run_until(10_000)
    assert member.tried == "a"


def test_the_attempts_are_spread_over_the_rest_of_the_lease(create):
    member = create("abc")
    member.heartbeat(1000)
    member.run_until(3000)
    assert (member.tried, member.hedged_at) == ("abca", [1500, 2000, 2500])
    assert [one.discarded for one in member.opened] == [True, False, False, False]


@pytest.mark.parametrize("waiting", ["", "abcdefg"])
@pytest.mark.parametrize("lease_ms", [1000, 3000, 60_000])
@pytest.mark.parametrize("names", ["ab", "abcde", "abcdefg"])
def test_every_node_is_tried_within_the_lease(create, names, lease_ms, waiting):
    member = create(names, lease_ms)
    member.waiting = waiting
    member.heartbeat(lease_ms // 3)
    member.run_until(lease_ms * 0.92)
    assert member.tried.startswith(names)


def test_the_first_path_that_answers_becomes_the_main_one(create):
    member = create("abcde")
    member.heartbeat(1000)
    member.run_until(1900)
    assert member.tried == "abc"
    member.opened[2].ack()
    member.opened[1].ack()
    member.heartbeat(2000)
    assert [len(one.received) for one in member.opened] == [1, 1, 2]


def test_a_node_that_is_connected_is_tried_first(create):
    member = create("abcde")
    member.connected = "de"
    member.first.end()
    member.heartbeat(1000)
    member.run_until(1900)
    assert member.tried == "adeb"


def test_few_members_of_a_process_wait_for_a_new_connection_to_one_node(create):
    member = create("a")
    others = member.others_try("a", new=True)
    member.heartbeat(1000)
    member.run_until(2000)
    assert member.tried == "a"
    member.unanswered.discard(others[0])
    member.run_until(2200)
    assert member.tried == "aa"


def test_a_node_with_many_unanswered_attempts_is_skipped(create):
    member = create("abc")
    member.others_try("b")
    member.heartbeat(1000)
    member.run_until(1500)
    assert member.tried == "ac"


def test_a_turn_at_a_connected_node_is_preferred_to_a_handshake_until_the_last_chance(create):
    member = create("abc")
    member.connected = "b"
    member.others_try("b")
    member.heartbeat(1000)
    member.run_until(2499)
    assert member.tried == "a"
    member.run_until(2700)
    assert member.tried == "ac"


def test_few_members_of_a_process_make_a_handshake_with_another_node(create):
    member = create("abc")
    member.others_try("b", new=True)
    member.heartbeat(1000)
    member.run_until(1500)
    assert member.tried == "ac"


@pytest.mark.parametrize(("silent", "tried"), [(False, "ab"), (True, "abc")])
def test_a_connected_node_needs_a_handshake_if_its_stream_is_silent(create, silent, tried):
    """The other members have used up the turns at "a". Only a working stream is worth the wait."""
    member = create("abc")
    member.connected = "ab"
    member.heartbeat(1000)
    member.run_until(1500)
    main = member.opened[1]
    main.ack()
    if not silent:
        member.first.reply(WAITING)
    member.others_try("a")
    member.heartbeat(2500)
    member.run_until(3000)
    assert member.tried == tried


def test_no_spare_stream_is_opened_while_another_member_searches(create):
    member = create("abc", spares=2)
    member.unanswered.add(object(), "b", new=False, until_s=5)
    member.keep_renewing(member.first, until=4000)
    assert member.tried == "a"
    member.keep_renewing(member.first, until=7000)
    assert member.tried == "abc"


def test_a_member_waits_for_its_turn_until_only_a_new_connection_can_help(create):
    member = create("ab")
    member.others_try("b")
    member.heartbeat(1000)
    member.run_until(2499)
    assert member.tried == "a"
    member.run_until(2700)
    assert member.tried == "aa"


@pytest.mark.parametrize("outcome", [FakeStream.ack, FakeStream.end])
def test_an_attempt_counts_until_it_is_answered_or_fails(create, outcome):
    member = create("ab")
    member.connected = "b"
    member.unanswered.discard(member.others_try("b")[0])
    member.heartbeat(1000)
    member.run_until(1500)
    assert member.unanswered.is_full("b", 1.5, new=False)
    outcome(member.opened[1])
    assert not member.unanswered.is_full("b", 1.5, new=False)


@pytest.mark.parametrize(("names", "free_at"), [("ab", 4500), ("a", 1800)])
def test_attempts_that_are_never_answered_do_not_block_the_process(create, names, free_at):
    unanswered = Unanswered()
    for _ in range(UNANSWERED_MAX):
        abandoned = create(names)
        abandoned.unanswered, abandoned.connected = unanswered, names
        abandoned.heartbeat(1000)
        abandoned.run_until(1500)
    assert unanswered.is_full(names[-1], (free_at - 1) / 1000, new=names == "a")
    assert not unanswered.is_full(names[-1], (free_at + 1) / 1000, new=names == "a")


def test_after_an_outage_the_nodes_get_a_lease_to_catch_up(create):
    member = create("abc")
    member.heartbeat(1000)
    member.run_until(4000)
    member.first.ack()
    member.hedged_at.clear()
    member.heartbeat(4500)
    member.first.ack()
    member.heartbeat(5500)
    member.run_until(7000)
    assert member.hedged_at == [7000]


@pytest.mark.parametrize(("failsafe", "sent"), [(False, 4), (True, 6)])
def test_after_its_lease_a_member_sends_a_silent_node_every_second_heartbeat(
    create, failsafe, sent
):
    member = create("a", failsafe=failsafe)
    for at in range(1000, 6001, 1000):
        member.heartbeat(at)
    assert len(member.first.received) == sent


@pytest.mark.parametrize("answer", [FakeStream.ack, lambda stream: stream.reply(WAITING)])
def test_a_second_heartbeat_waits_for_the_first_answer_on_a_new_stream(create, answer):
    member = create("ab")
    member.first.end()
    member.heartbeat(0)
    member.heartbeat(1000)
    new = member.opened[1]
    assert len(new.received) == 1
    answer(new)
    assert [beat.sequence for beat in new.received] == [0, 1]


def test_the_replacement_of_the_last_stream_counts_as_an_attempt(create):
    member = create("ab")
    member.unanswered.discard(member.others_try("b")[0])
    member.first.end()
    assert member.tried == "ab"
    assert member.unanswered.is_full("b", 0, new=False)


@pytest.mark.parametrize(("answered", "opened_at"), [(True, 600), (False, 1500)])
def test_while_many_reconnect_a_member_waits_for_at_most_half_of_its_lease(
    create, answered, opened_at
):
    member = create("ab")
    others = member.others_try("b")
    member.others_try("a")
    member.first.end()
    member.run_until(400)
    if answered:
        member.unanswered.discard(others[0])
    member.run_until(opened_at - 1)
    assert member.tried == "a"
    member.run_until(opened_at)
    assert member.tried == "ab"


def test_no_spare_stream_is_opened_while_answers_are_late(create):
    member = create("abc", spares=2)
    member.heartbeat(0)
    member.run_until(600)
    member.first.ack()
    assert member.tried == "a"
    member.keep_renewing(member.first, until=2 * SPARE_IDLE_MS)
    assert member.tried == "abc"


def test_spare_streams_stay_open_and_idle(create):
    member = create("abcde", spares=2)
    member.keep_renewing(member.first, until=5 * SPARE_IDLE_MS)
    assert member.tried == "abc"
    assert not any(one.closed or one.received for one in member.opened[1:])
    member.first.end()
    member.heartbeat()
    assert (member.tried, len(member.opened[1].received)) == ("abc", 1)


def test_a_spare_stream_that_has_ended_is_opened_again_later(create):
    member = create("abc", spares=2)
    member.keep_renewing(member.first, until=1000)
    member.opened[1].end()
    member.keep_renewing(member.first, until=SPARE_IDLE_MS)
    assert member.tried == "abc"
    member.keep_renewing(member.first, until=2 * SPARE_IDLE_MS)
    assert member.tried == "abcb"


def test_a_silent_spare_stream_is_replaced_together_with_its_connection(create):
    member = create("ab", spares=2)
    member.heartbeat(1000)
    member.run_until(1500)
    member.opened[1].ack()
    member.keep_renewing(member.opened[1], until=3 * SPARE_IDLE_MS)
    assert member.tried == "aba"
    assert member.first.closed
    assert member.first.discarded


def test_behind_a_single_address_there_is_no_spare_stream(create):
    member = create("a", spares=2)
    member.keep_renewing(member.first, until=3 * SPARE_IDLE_MS)
    assert member.tried == "a"


def test_after_a_late_answer_silence_costs_no_further_handshake(create):
    member = create("abc")
    member.heartbeat(1000)
    member.run_until(2200)
    member.first.ack()
    member.heartbeat()
    member.run_until(3999)
    assert (member.tried, len(member.hedged_at)) == ("abc", 5)
    assert not any(one.discarded for one in member.opened)


def test_an_attempt_that_fails_is_followed_by_the_next_at_once(create):
    member = create("abc")
    member.heartbeat(1000)
    member.run_until(1510)
    member.opened[1].end()
    member.run_until(1510)
    assert member.tried == "abc"


def test_behind_a_single_address_each_attempt_has_a_new_connection(create):
    member = create("a")
    member.waiting = "a"
    member.heartbeat(1000)
    member.run_until(2999)
    assert [one.discarded for one in member.opened] == [True] * 4 + [False]
    assert not any(one.closed for one in member.opened)


def test_a_node_that_says_it_is_waiting_gets_two_thirds_of_the_lease(create):
    member = create("abc")
    member.waiting = "a"
    member.heartbeat(1000)
    member.run_until(2000)
    assert member.hedged_at == [2000]


def test_a_busy_node_postpones_the_search_for_a_limited_time(create):
    member = create("abc")
    member.first.responsive_for_s = 0.3
    member.heartbeat(1000)
    member.run_until(2000)
    assert member.hedged_at == [2000]


@pytest.mark.parametrize(("overloaded", "second"), [(False, 3000), (True, 3300)])
def test_overloaded_nodes_get_twice_their_usual_time(create, overloaded, second):
    member = create("abc")
    member.heartbeat(1000)
    member.run_until(1900)
    member.opened[1].ack(overloaded=overloaded)
    assert member.streams.overloaded == overloaded
    member.heartbeat(2500)
    member.run_until(3300)
    assert member.hedged_at == [1500, second]
    member.run_until(4900)
    assert not member.streams.overloaded


def test_a_process_that_runs_late_reads_its_replies_first(create):
    member = create("abc")
    member.heartbeat(1000)
    member.now = 1600
    member.run_until(1650)
    assert member.tried == "a"


def test_a_process_that_is_always_a_little_late_postpones_the_search_once(create):
    member = create("abc")
    member.heartbeat(1000)
    for now in range(1520, 1600, 40):
        member.now = now
        member.run_until(now)
    assert member.hedged_at == [1560]


def test_an_early_heartbeat_is_hedged_no_sooner_than_the_regular_one(create):
    member = create("abc")
    member.heartbeat(100)
    member.run_until(1500)
    assert member.hedged_at == [1500]


def test_an_ack_of_an_older_heartbeat_does_not_end_the_wait_for_the_newer(create):
    member = create("abc")
    member.heartbeat(1000)
    member.heartbeat(1200)
    member.first.ack(0)
    member.run_until(2500)
    assert member.hedged_at == [2500]


def test_after_its_lease_a_member_searches_slowly_and_gives_up_silent_streams(create):
    member = create("abc")
    member.heartbeat(1000)
    member.run_until(2999)
    member.run_until(3000 + 2 * EXPIRED_PAUSE_MS)
    assert member.hedged_at[3:] == [3000 + EXPIRED_PAUSE_MS, 3000 + 2 * EXPIRED_PAUSE_MS]
    assert [one.closed for one in member.opened[:4]] == [False, True, True, False]
    assert member.tried[4:] == "bc"


def test_in_failsafe_mode_every_node_is_tried_in_each_lease_of_an_outage(create):
    member = create("abcde", failsafe=True)
    member.heartbeat(1000)
    member.run_until(60_000)
    before = len(member.tried)
    member.run_until(63_000)
    assert set(member.tried[before:]) == set("abcde")


def test_nodes_that_are_waiting_keep_their_connections_through_an_outage(create):
    member = create("abc")
    member.waiting = "abc"
    member.heartbeat(1000)
    for at in range(2000, 600_000, 1000):
        member.heartbeat(at)
        if at == 20_000:
            tried = member.tried
    assert member.tried == tried
    assert not member.first.closed


def test_a_connection_that_fell_silent_is_not_used_again(create):
    member = create("ab")
    member.heartbeat(1000)
    member.run_until(1500)
    member.opened[1].ack()
    member.run_until(4000)
    member.opened[1].end()
    assert member.tried == "aba"
    assert member.first.discarded


def test_a_member_returns_to_its_preferred_node(create):
    member = create("ab")
    member.first.end()
    other = member.opened[1]
    for at in range(1000, PREFERRED_RETRY_MS + 1001, 1000):
        member.heartbeat(at)
        other.ack()
    # Both receive it: the preferred node may still be down.
    preferred, sent = member.opened[2], len(other.received)
    assert preferred.received == other.received[-1:]
    preferred.ack()
    for at in range(member.now, member.now + 2 * SPARE_IDLE_MS + 1001, 1000):
        member.heartbeat(at)
        preferred.ack()
    assert (len(other.received), other.closed, other.discarded) == (sent, True, False)


def test_heartbeats_carry_the_roles_mark_until_the_next_session(create):
    member = create("a")
    member.first.reply(Response(roles=member_pb2.Roles(mark=7)))
    member.heartbeat()
    member.first.reply(Response(opened=member_pb2.Opened()))
    member.heartbeat()
    assert [one.roles_mark for one in member.first.received] == [7, 0]


def test_no_stream_is_opened_while_the_nodes_would_refuse_it_for_lack_of_a_cluster(create):
    member = create("abc")
    member.is_asking = True
    member.first.end()
    member.run_until(1000)
    assert len(member.opened) == 1
    member.is_asking = False
    member.run_until(1200)
    assert len(member.opened) == 2
