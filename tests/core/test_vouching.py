"""The rules for vouching and consent, one at a time."""

from dataclasses import replace

import pytest

from coord.core import commands as c
from coord.core.levels import VOUCHING_LEVEL
from coord.core.nodes import initial_roster
from coord.core.renewal_times import RenewalTimes
from coord.core.state import Cause, LockMode
from coord.core.vouching import Consents, Poll, Voter, Voters, request_for, scan_log
from tests.support.node.scripted import SETTINGS, Log

LEASE_MS = SETTINGS.lease_default_ms
THREE = Voters.of(initial_roster(("n1", "n2", "n3")))
FOUR = Voters.of(initial_roster(("n1", "n2", "n3", "n4")))


class Node(Log):
    """It has run for a lease, and has one session that was not renewed yet."""

    def __init__(self, lock=LockMode.NONE, **spec):
        super().__init__(**spec)
        self.now_ms = 0
        self.restart()
        self.now_ms = LEASE_MS
        self.session = self.join("a", lock=lock)
        self.handle = self.session.handle

    def restart(self, abstaining=False):
        self.voter = Voter()
        self.voter.follow(self.state, THREE, self.now_ms)
        self.voter.begin(self.state, self.state.applied, abstaining=abstaining)

    def renew(self):
        self.apply(c.Renew(handles=(self.handle,), sequences=(1,)))
        self.voter.follow(self.state, THREE, self.now_ms)
        return self

    @property
    def expiry(self):
        return self.handle, self.state.renewed[self.handle][0]

    def vouch(self, *unapplied, asker=None, waited_ms=0):
        request = request_for((asker or self).state, self.handle, waited_ms)
        log = scan_log(unapplied)
        return bool(request) and self.voter.vouch(self.state, log, request, self.now_ms)

    def consent(self, after_ms=0):
        self.now_ms += after_ms
        self.voter.prune(self.state, self.now_ms)
        return self.voter.consent(self.state, self.expiry, self.now_ms)


@pytest.fixture
def node():
    return Node().renew()


def test_the_first_renewal_must_be_committed_but_the_voter_need_not_have_applied_it(node):
    lagging = Node()
    assert not lagging.vouch()
    assert lagging.vouch(asker=node)
    assert node.vouch(asker=lagging)


def test_a_voter_that_lacks_the_session_is_bound_once_it_has_it(node):
    lagging = Node()
    lagging.state = Log().state
    assert lagging.vouch(asker=node)
    lagging.voter.prune(lagging.state, lagging.now_ms)
    lagging.state = node.state
    assert not lagging.consent()


def test_consent_waits_for_the_lease_from_the_arrival_of_the_latest_heartbeat(node):
    assert node.vouch(waited_ms=300)
    assert node.vouch(waited_ms=900)
    assert not node.consent(LEASE_MS - 301)
    assert node.consent(1)


def test_after_consent_only_a_later_renewal_allows_vouching(node):
    assert node.consent()
    node.voter.prune(node.state, node.now_ms)
    assert not node.vouch()
    assert node.renew().vouch()


def test_a_node_consents_only_to_what_it_has_applied(node):
    lagging = Node()
    assert not lagging.voter.consent(lagging.state, node.expiry, node.now_ms)


def test_a_restart_counts_as_having_vouched_and_as_having_consented(node):
    node.restart()
    assert not node.vouch()
    assert not node.consent(LEASE_MS - 1)
    assert node.consent(1)
    assert node.renew().vouch()


@pytest.mark.parametrize("abstaining", [False, True])
def test_nothing_is_vouched_for_below_the_level_or_with_lost_entries(node, abstaining):
    node.state.feature_level = VOUCHING_LEVEL if abstaining else VOUCHING_LEVEL - 1
    node.restart(abstaining)
    assert not node.renew().vouch()


@pytest.mark.parametrize("refused", [False, True])
def test_an_asker_that_lags_gets_nothing_for_an_ended_or_refused_session(node, refused):
    if refused:
        node.apply(c.Refuse(handle=node.handle, reason="stuck"))
    else:
        node.end(node.session)
    assert not node.vouch(asker=Node().renew())


def test_an_unapplied_entry_that_may_end_the_session_prevents_vouching(node):
    def ending(handle):
        return c.Transfer(endings=(c.Ending(handle=handle, cause=Cause.ASSERTED),))

    assert not node.vouch(ending(node.handle))
    assert not node.vouch(c.CheckReceipt(receipt=b"r"))
    assert node.vouch(ending(node.handle + 1))


def test_no_lease_outlasts_the_wait_of_a_restored_cluster(node):
    node.now_ms += SETTINGS.lease_max_ms - LEASE_MS
    assert node.vouch()
    lower = replace(SETTINGS, lease_max_ms=SETTINGS.lease_max_ms - 1)
    assert not node.vouch(c.Configure(request_id="r", settings=lower, previous=SETTINGS))
    node.now_ms += 1
    assert not node.vouch()


def test_a_member_in_failsafe_mode_relies_on_promises_which_a_lock_does_not_have():
    assert not Node(failsafe_ms=9000).renew().vouch()
    assert Node(LockMode.WAIT, failsafe_ms=9000).renew().vouch()


def test_each_heartbeat_needs_its_own_majority_of_voters():
    poll = Poll(FOUR, {1: 10, 2: 20})
    for name in ("n1", "n1", "observer", "n2"):
        assert poll.count(name, [1, 2]) == []
    assert poll.count("n3", [2, 3]) == [(2, 20)]
    assert poll.count("n4", [1, 2]) == [(1, 10)]


def test_an_expiry_needs_a_majority_with_the_leader_under_the_present_voters(node):
    consents, due = Consents("n1", node.voter), [node.expiry]

    def after(peer, voters):
        consents.count(peer, voters.id, due)
        return consents.update(node.state, due, node.now_ms)

    assert after("observer", THREE) == after("n2", FOUR) == ([], due)
    assert after("n2", THREE) == (due, [])
    node.voter.follow(node.state, FOUR, node.now_ms)
    assert after("n3", THREE) == ([], [])
    node.now_ms += LEASE_MS
    assert after("n3", THREE) == after("n3", FOUR) == ([], due)
    assert after("n4", FOUR) == (due, [])


def test_below_the_level_an_expiry_needs_no_consent(node):
    node.state.feature_level = VOUCHING_LEVEL - 1
    assert Consents("n1", node.voter).update(node.state, [node.expiry], 0) == ([node.expiry], [])


def test_the_history_sees_no_gap_where_this_node_has_vouched(node):
    times = RenewalTimes()
    times.latest[node.handle] = 1000
    for at_ms in range(1500, 9000, 500):
        times.vouched(node.state, [node.handle], at_ms)
    for at_ms in (1400, 9000, 15_000):
        times.applied(node.state, c.Renew(handles=(node.handle,), at_ms=at_ms), [])
    assert times.gaps == {node.handle: ((9000, 15_000),)}


def test_roles_from_before_a_snapshot_may_list_a_released_slot(node):
    request = request_for(node.state, node.handle, 0)._replace(roles_index=node.state.applied)
    for ahead, is_vouched in ((0, True), (1, False)):
        node.voter.snapshot_index = node.state.applied + ahead
        assert node.voter.vouch(node.state, scan_log(()), request, node.now_ms) is is_vouched
