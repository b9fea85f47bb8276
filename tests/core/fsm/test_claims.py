"""What a claim changes in the state. tests/server/member/test_claims.py has the protocol."""

from dataclasses import replace

import pytest

from coord.core import invariants
from coord.core.claims import claimable, is_unknown_alias
from coord.core.commands import Claim, RaiseLevel
from coord.core.events import GroupChanged
from coord.core.fsm.machine import apply
from coord.core.levels import CLAIM_LEVEL
from tests.support.core.failsafe import report

ID = b"i" * 16
ALIAS = ID + b"a" * 16


@pytest.fixture(autouse=True)
def with_claims(cluster):
    cluster.apply(RaiseLevel(level=CLAIM_LEVEL))


def test_the_session_begins_again_with_only_its_own_slots(cluster):
    cluster.create(slots=2)
    cluster.join("other", capacity=1)
    old = cluster.join("a", id=ID)
    cluster.run_planner()
    owners = cluster.owners()
    assert sorted(owners) == ["a", "other"]
    assert [is_unknown_alias(cluster.state, one) for one in (ALIAS, bytes(16))] == [True, False]
    # The harness would take the new handle for a second owner of the term.
    events = apply(cluster.state, 50, Claim(request_id="r", alias=ALIAS, at_ms=77))
    assert GroupChanged("payments") in events
    assert cluster.session("a") == replace(
        old, handle=old.handle + 1, id=ALIAS, opened_index=50, opened_at_ms=77
    )
    assert (cluster.owners(), cluster.state.requests["r"].handle) == (owners, old.handle + 1)
    assert not is_unknown_alias(cluster.state, ALIAS)
    assert old.handle not in cluster.state.sessions
    assert ID not in cluster.state.handles
    assert invariants.check(cluster.state) == []


def test_a_session_that_has_registered_for_failsafe_mode_cannot_be_claimed(cluster):
    cluster.create(failsafe_ms=600_000)
    session = cluster.join("a", id=ID)
    assert claimable(cluster.state, ALIAS) == session
    report(cluster, "a")
    assert claimable(cluster.state, ALIAS) is None


def test_nothing_is_claimable_while_a_node_may_not_know_the_command(cluster):
    cluster.create()
    cluster.join("a", id=ID)
    assert claimable(replace(cluster.state, feature_level=CLAIM_LEVEL - 1), ALIAS) is None
