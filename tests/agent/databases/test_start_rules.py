"""The safety of every start that the drivers' rules allow.

Each fact that a plan asks for is answered both ways, so the starts cover all combinations of facts,
also impossible ones. A fact that was not read before a step counts as neither true nor false.
"""

import logging
from contextlib import suppress
from typing import NamedTuple

import pytest

from coord.agent.databases.mysql.start import rules as mysql
from coord.agent.databases.postgres.start import rules as postgres
from coord.agent.databases.start_plan import StartRunner, plan_start
from coord.errors import Unavailable

both = pytest.mark.parametrize("driver", [postgres, mysql], ids=["postgres", "mysql"])


class Start(NamedTuple):
    facts: dict
    events: list[str]
    """In order: "FACT" or "!FACT" for each answer, and "step" for each step."""


def starts(rules, facts=None, events=(), done=()):
    facts = facts or {}
    steps, missing = plan_start(rules, facts)
    assert steps[: len(done)] == list(done)
    events = [*events, *(step.name.lower() for step in steps[len(done) :])]
    if missing is None:
        yield Start(facts, events)
    else:
        for answer, event in ((True, missing.name), (False, f"!{missing.name}")):
            yield from starts(rules, facts | {missing: answer}, [*events, event], steps)


def require(driver, steps, *alternatives):
    """Each of the steps occurs, and only after all the events of one alternative."""
    for step in steps.split():
        found = [start.events for start in starts(driver.RULES) if step in start.events]
        assert found, f"{step} never runs"
        for events in found:
            before = set(events[: events.index(step)])
            assert any(before >= set(one.split()) for one in alternatives), " ".join(events)


def outcomes(driver, given):
    """The steps of the starts that do not contradict these facts."""
    opposite = {one[1:] if one[0] == "!" else f"!{one}" for one in given.split()}
    return {
        " ".join(event for event in events if event.islower() and event != "install")
        for _, events in starts(driver.RULES)
        if opposite.isdisjoint(events)
    }


@both
def test_every_start_has_one_ending(driver):
    for _, events in starts(driver.RULES):
        endings = [one for one in events if one.startswith(("start_", "wait_", "refuse_"))]
        assert endings == events[-1:], events


@both
def test_every_rule_fact_and_step_is_used(driver):
    rules, every = driver.RULES, list(starts(driver.RULES))
    events = {event for start in every for event in start.events}
    assert events >= {fact.name for fact in driver.Fact}
    assert events >= {step.name.lower() for step in driver.Step}
    for index, rule in enumerate(rules):
        others = rules[:index] + rules[index + 1 :]
        assert any(plan_start(others, f) != plan_start(rules, f) for f, _ in every), rule


def test_only_a_member_with_a_term_becomes_primary():
    require(postgres, "start_again start_primary start_candidate", "TERM")
    require(mysql, "register start_candidate", "TERM")


def test_postgres_starts_writable_only_on_data_that_are_known_to_be_current():
    require(postgres, "start_again", "SAME_TERM !STANDBY")
    require(postgres, "compare", "REWIND STALLED")
    proofs = ("UPGRADED", "!GROUP_HAS_DATA NEWEST_TIMELINE", "LAST_PRIMARY CLEAN CURRENT")
    intact = (f"validate !STANDBY !REWIND !HAD_PROBLEM {proof}" for proof in proofs)
    require(postgres, "start_primary", "create", "validate compare", *intact)


@both
def test_a_database_is_created_only_if_nobody_has_one(driver):
    require(driver, "create", "TERM EMPTY read_record !GROUP_HAS_DATA check_others")
    for _, events in starts(driver.RULES):
        assert "create" not in events or events[events.index("create") + 1] == "check_others"


def test_a_database_that_was_recorded_before_a_crash_is_installed():
    require(postgres, "install", "GROUP_HAS_DATA LAST_PRIMARY")
    require(postgres, "EMPTY", "install", "!GROUP_HAS_DATA", "!LAST_PRIMARY")
    require(mysql, "EMPTY !COMPLETE", "install", "!GROUP_HAS_DATA")


def test_nothing_is_replaced_without_a_source():
    changes = "clone reclone rewind follow"
    require(postgres, changes, "!TERM SOURCE keep_wal", "!TERM SOURCE_NOW keep_wal")
    require(mysql, "clone clone_expendable", "!TERM GROUP_HAS_DATA SOURCE report_clone")


def test_data_are_replaced_only_on_request_or_after_a_comparison():
    require(postgres, "clone", "REINIT", "EMPTY")
    repairs = "reclone rewind follow"
    require(postgres, repairs, "validate !FOREIGN_TO_SOURCE !OTHER_RESTORE !SOURCE_STALE")
    require(postgres, repairs, "!STANDBY", "REWIND", "CLONE", "DIVERGED mark_diverged")
    require(postgres, "rewind follow", "REWINDABLE")
    require(postgres, "reclone", "!REWINDABLE")
    require(postgres, "follow", "MANAGED HANDED_OVER")
    require(mysql, "clone", "REINIT", "!FOREIGN CANNOT_FOLLOW")
    require(mysql, "clone_expendable", "!REINIT !FOREIGN")
    require(mysql, "clone_expendable", "!COMPLETE", "CANNOT_FOLLOW EXPENDABLE !FORCED")


def test_no_server_starts_on_missing_or_foreign_data():
    own = ("create", "clone", "!EMPTY !FOREIGN", "!EMPTY !GROUP_HAS_DATA")
    require(postgres, "validate start_primary start_candidate start_standby", *own)
    require(mysql, "start_candidate", "register", "COMPLETE !FOREIGN", "!EMPTY !GROUP_HAS_DATA")
    own = ("clone", "clone_expendable", "COMPLETE !FOREIGN", "COMPLETE !GROUP_HAS_DATA")
    require(mysql, "start_standby", *own)


def test_another_database_is_neither_flagged_nor_pointed_at_the_source():
    require(postgres, "mark_diverged", "!FOREIGN_TO_SOURCE")
    require(postgres, "start_standby", "clone", "!ONLINE", "!SOURCE", "!FOREIGN_TO_SOURCE")


def test_an_adopted_primary_becomes_a_standby_only_of_a_source():
    require(postgres, "start_standby", "STANDBY", "MANAGED", "clone", "reclone", "rewind")


def test_healthy_data_start_as_they_are():
    assert outcomes(postgres, "TERM SAME_TERM !STANDBY") == {"start_again"}
    own = "!TERM !REINIT !EMPTY !FOREIGN !FOREIGN_TO_SOURCE MANAGED"
    for given in ("!ONLINE", "!SOURCE", "STANDBY !REWIND !CLONE !DIVERGED !OTHER_RESTORE"):
        assert outcomes(postgres, f"{own} {given}") == {"read_record validate start_standby"}
    for given in ("!GROUP_HAS_DATA", "!FOREIGN !REINIT !CANNOT_FOLLOW"):
        assert outcomes(mysql, f"!TERM COMPLETE {given}") == {"read_record start_standby"}


def test_a_start_is_refused_only_for_its_reason():
    require(postgres, "refuse_empty", "TERM EMPTY GROUP_HAS_DATA")
    require(postgres, "wait_unchanged", "!STANDBY !MANAGED")
    require(postgres, "wait_unchanged", "!ONLINE", "!SOURCE", "SOURCE_STALE")
    require(postgres, "check_others", "TERM", "EMPTY ONLINE !GROUP_HAS_DATA")
    require(postgres, "report_empty", "EMPTY ONLINE")
    require(mysql, "refuse_empty", "TERM !COMPLETE GROUP_HAS_DATA")
    require(mysql, "refuse_foreign", "TERM GROUP_HAS_DATA FOREIGN", "FOREIGN !REINIT")
    require(mysql, "check_others", "TERM", "EMPTY ONLINE")
    require(mysql, "wait_for_source", "!COMPLETE", "FOREIGN")


def test_a_current_primary_starts_without_recovery():
    intact = "TERM !SAME_TERM !EMPTY !FOREIGN !STANDBY !REWIND !HAD_PROBLEM"
    for given in (
        "GROUP_HAS_DATA UPGRADED",
        "!GROUP_HAS_DATA NEWEST_TIMELINE",
        "GROUP_HAS_DATA LAST_PRIMARY CLEAN CURRENT",
    ):
        assert outcomes(postgres, f"{intact} {given}") == {"read_record validate start_primary"}


def test_a_copy_that_cannot_follow_is_repaired():
    for given in ("REINIT SOURCE_NOW", "EMPTY SOURCE"):
        assert all(" clone " in steps for steps in outcomes(postgres, f"!TERM {given}"))
    own = "!TERM !REINIT !EMPTY ONLINE SOURCE !FOREIGN !FOREIGN_TO_SOURCE !OTHER_RESTORE"
    for given in ("!STANDBY", "REWIND", "CLONE", "DIVERGED"):
        found = outcomes(postgres, f"{own} !SOURCE_STALE {given}")
        assert {steps.split()[-2] for steps in found} == {"follow", "rewind", "reclone"}
    require(postgres, "mark_diverged", "STANDBY !REWIND !CLONE DIVERGED")
    own = "!TERM GROUP_HAS_DATA SOURCE !REINIT !FOREIGN"
    for given in ("!COMPLETE", "CANNOT_FOLLOW EXPENDABLE !FORCED"):
        found = outcomes(mysql, f"{own} {given}")
        assert found == {"read_record report_clone clone_expendable start_standby"}


@both
async def test_the_runner_reads_facts_and_runs_steps_in_the_planned_order(driver):
    async def play(facts):
        events = []

        async def read(fact):
            events.append(fact.name if facts[fact] else f"!{fact.name}")
            return facts[fact]

        async def run(step):
            events.append(step.name.lower())

        await StartRunner(driver.RULES).attempt(read, run)
        return events

    for facts, events in starts(driver.RULES):
        assert await play(facts) == events


async def test_a_plan_that_keeps_failing_is_logged_once(caplog):
    async def read(fact):
        return fact is mysql.Fact.ONLINE

    async def run(step):
        if step is mysql.Step.WAIT_FOR_SOURCE:
            raise Unavailable("no primary")

    caplog.set_level(logging.INFO, "coord.agent")
    runner = StartRunner(mysql.RULES)
    for _ in range(3):
        with suppress(Unavailable):
            await runner.attempt(read, run)
    assert caplog.messages == ["start steps: READ_RECORD, WAIT_FOR_SOURCE; true facts: ONLINE"]
