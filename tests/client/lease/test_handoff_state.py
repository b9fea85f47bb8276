"""Everything that one process saves for the next one arrives there."""

import json
from dataclasses import replace

import pytest

from coord.client.failsafe.handoff import FailsafeHandoff
from coord.client.lease.actions import Promote, SendHeartbeat
from coord.client.lease.handoff import SEQUENCES_PER_ERA, HandoffTracker, SessionHandoff
from tests.support.client.failsafe import VIEW
from tests.support.client.trackers import S1, S2, open_session

SAVED = SessionHandoff(
    session=S1.hex(),
    lease_ms=3000,
    heartbeat_ms=1000,
    drift_ppm=10_000,
    era=2,
    index=10,
    terms=((0, 7),),
    unconfirmed=((0, 7),),
    highest=((0, 7), (1, 5)),
    given_up=((1, 5),),
)


def resumed(saved, now=100):
    published = []
    tracker = HandoffTracker(published.append, saved, 2000)
    return tracker, tracker.resume(now), published


@pytest.mark.parametrize("extension_ms", [None, 0, 400])
def test_a_successor_publishes_what_it_inherited_in_the_next_era(extension_ms):
    failsafe = None if extension_ms is None else FailsafeHandoff(VIEW, "port", extension_ms)
    tracker, actions, published = resumed(replace(SAVED, failsafe=failsafe))
    assert actions == [
        Promote(0, 7),
        SendHeartbeat(S1, 3 * SEQUENCES_PER_ERA + 1, ((0, 7),), False),
    ]
    assert (tracker.resume(100), tracker.tick(101)) == ([], [])
    assert published == [replace(SAVED, era=3, failsafe=failsafe)]
    assert [tracker.in_failsafe(now) for now in (1599, 1600, 2000)] == [
        False,
        bool(extension_ms),
        False,
    ]


@pytest.mark.parametrize("failsafe", [None, FailsafeHandoff(VIEW, None, 400)])
def test_the_state_survives_json(failsafe):
    data = json.loads(json.dumps(replace(SAVED, failsafe=failsafe).to_json()))
    assert ("failsafe" in data) is bool(failsafe)
    assert SessionHandoff.from_json(data) == replace(SAVED, failsafe=failsafe)


def test_an_ended_lease_drops_the_session_of_a_primary_but_not_of_a_standby():
    assert resumed(SAVED, 1999)[0].session == S1
    assert resumed(SAVED, 2000)[0].session is None
    standby = replace(SAVED, terms=(), unconfirmed=(), failsafe=FailsafeHandoff(VIEW, None, 400))
    tracker, _, [published] = resumed(standby, 2000)
    assert (tracker.session, published.failsafe.extension_ms) == (S1, 0)
    assert tracker.roles(2000, S1, 11, {0: 8}) == [], "it has no lease before its first ack"


def test_a_first_process_starts_the_eras_and_a_leaving_one_hands_nothing_over():
    published = []
    tracker = HandoffTracker(published.append)
    open_session(tracker, 0)
    tracker.roles(0, S1, 1, {}, VIEW)
    open_session(tracker, 0, S2)
    tracker.leave(0)
    assert [one and (one.era, one.failsafe) for one in published] == [
        (0, None),
        (0, FailsafeHandoff(VIEW, None, 0)),
        (0, None),
        None,
    ]
