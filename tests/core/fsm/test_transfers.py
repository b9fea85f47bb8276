"""Which sessions apply grants slots to."""

from typing import Any

import pytest

from coord.core.commands import Grant, Refuse, Transfer
from coord.core.ids import NO_SESSION
from tests.support.core.harness import set_promotable


def create_group(cluster: Any) -> None:
    cluster.create()
    cluster.join("a", priority=9)
    cluster.run_planner()
    cluster.join("b", priority=5)
    cluster.join("c")
    cluster.run_planner()


def test_only_a_promotable_standby_is_promoted(cluster: Any) -> None:
    create_group(cluster)
    assert not set_promotable(cluster, "a", "c").error
    cluster.advance_ms(1200, alive=["b", "c"])
    assert cluster.primary() == "c"
    verdicts = cluster.state.history[cluster.group][-1].verdicts
    assert {verdict.member: verdict.accepted for verdict in verdicts} == {"b": False, "c": True}
    assert "may lack" in verdicts[-1].reason


def test_without_a_promotable_standby_the_slot_waits_for_the_last_owner(cluster: Any) -> None:
    create_group(cluster)
    set_promotable(cluster, "a")
    cluster.advance_ms(3000, alive=["b", "c"])
    assert cluster.primary() == ""
    cluster.join("a")
    cluster.run_planner()
    assert cluster.primary() == "a"


def test_a_late_request_from_a_former_owner_changes_nothing(cluster: Any) -> None:
    create_group(cluster)
    old = cluster.state.groups[cluster.group].slots[0].term
    cluster.advance_ms(1200, alive=["b", "c"])
    assert cluster.primary() == "b"
    assert set_promotable(cluster, "a", "c", term=old).error == "Conflict"
    assert cluster.state.groups[cluster.group].heirs == ()


def test_a_group_keeps_its_first_data_identifier(cluster: Any) -> None:
    create_group(cluster)
    set_promotable(cluster, data="db-1")
    refused = set_promotable(cluster, data="db-2")
    assert refused.error == "Conflict"
    assert "db-1" in refused.message
    assert cluster.state.groups[cluster.group].data == "db-1"


@pytest.mark.parametrize("forced", [False, True])
@pytest.mark.parametrize(("refused", "owner"), [(False, "a"), (True, "")])
def test_a_session_refused_after_the_decision_gets_no_slot(cluster, forced, refused, owner) -> None:
    cluster.create()
    to = cluster.join("a").handle
    grant = Grant(
        group=cluster.group, slot=0, judged_term=0, judged_owner=NO_SESSION, to=to, forced=forced
    )
    if refused:
        cluster.apply(Refuse(handle=to, reason="release timed out"))
    cluster.apply(Transfer(grants=(grant,)))
    assert cluster.primary() == owner
