"""A process that registers while the member's earlier ones may still promise."""

from dataclasses import replace

import pytest

from coord.core import failsafe
from coord.core.commands import RaiseLevel, RemoveMember, ReportFailsafe, ReportStopped
from coord.core.levels import REPLACEMENT_LEVEL
from coord.core.state import Failsafe, Successor
from tests.support.core.failsafe import EXPIRY_MS, acknowledge, record, register
from tests.support.core.harness import Harness

LIMIT_MS, PROMISE_MS = 303_000, 1_010
"""The two waits for a former primary, with the drift."""


class Group(Harness):
    """Primary `a`, and the confirmed process b1 of member `b`. A process has its own name as its
    certificate, and by default as its incarnation."""

    def __init__(self, level=REPLACEMENT_LEVEL, standbys=("b1",)):
        super().__init__()
        self.apply(RaiseLevel(level=level))
        self.create(failsafe_ms=300_000)
        register(self, "a")
        for process in standbys:
            self.start(process)
        acknowledge(self)

    def start(self, process, holds="", follows=()):
        session = self.state.session_of(self.group, process[0]) or self.join(process[0])
        self.apply(
            ReportFailsafe(
                request_id="",
                handle=session.handle,
                incarnation=holds or process,
                certificate=process.encode(),
                stopped_certificates=tuple(proofs(*follows)),
            )
        )
        self.run_planner()

    def stop(self, process):
        entry = {"member": process[0], "certificate": process.encode()}
        self.apply(ReportStopped(request_id="", group=self.group, **entry))

    def remove(self, member):
        self.request(RemoveMember(request_id="remove", group=self.group, member=member))

    def expire_all(self):
        self.advance_ms(3 * EXPIRY_MS)
        assert (self.state.sessions, record(self).former_wait_ms) == ({}, LIMIT_MS)

    def required(self, member="b"):
        return failsafe.requirements(record(self), member)

    def is_confirmed(self):
        return failsafe.find(record(self), "b").since <= record(self).confirmed


def proofs(*processes):
    return {failsafe.fingerprint(process.encode()) for process in processes}


@pytest.fixture
def group():
    return Group()


def test_the_wait_lasts_until_every_process_that_the_primary_may_ask_has_stopped(group):
    group.start("b2")
    group.expire_all()
    group.stop("b1")
    assert record(group).former_wait_ms == LIMIT_MS
    assert group.required() == ({"b2"}, proofs("b1"))
    group.stop("b2")
    assert record(group).former_wait_ms == PROMISE_MS


def test_a_process_that_came_after_the_primary_expired_need_not_stop(group):
    group.expire_all()
    group.start("b2")
    group.start("b3")
    assert group.required() == ({"b1"}, set())
    group.stop("b1")
    assert record(group).former_wait_ms == PROMISE_MS


def test_one_member_whose_processes_have_all_stopped_shortens_the_wait():
    group = Group(standbys=("b1", "c1"))
    group.start("b2")
    group.start("c2")
    group.expire_all()
    group.stop("b1")
    group.stop("c2")
    assert record(group).former_wait_ms == LIMIT_MS
    assert group.required("c") == ({"c1"}, proofs("c2"))
    group.stop("b2")
    assert record(group).former_wait_ms == PROMISE_MS


@pytest.mark.parametrize("expired", [False, True])
@pytest.mark.parametrize("holds", ["b1", "b2", "b3", "b1+b2"])
def test_a_process_is_confirmed_only_with_all_earlier_names(group, holds, expired):
    group.start("b2")
    if expired:
        group.expire_all()
    group.start("b3", holds)
    assert group.is_confirmed() == (holds == "b1+b2")


def test_a_waiting_process_is_confirmed_when_it_reports_that_it_knows_of_the_stop(group):
    group.start("b2")
    group.stop("b1")
    before = record(group)
    group.start("b2", follows=["b0"])
    assert (group.is_confirmed(), record(group)) == (False, before)
    group.start("b2", follows=["b1"])
    assert (group.is_confirmed(), record(group).earlier) == (True, ())
    before = record(group)
    group.start("b2", follows=["b1"])
    assert record(group) == before


def test_an_acknowledgement_leaves_only_the_present_names(group):
    group.start("b2", "x+y")
    acknowledge(group)
    assert (group.required(), record(group).earlier) == (({"x", "y"}, set()), ())


def test_nothing_is_kept_once_no_primary_can_be_running(group):
    group.start("b2")
    idle = failsafe.vacated(record(group))
    settled = failsafe.settle(idle, replace(group.state.groups[group.group].spec, failsafe_ms=9000))
    assert (settled.earlier, settled.confirmed, settled.limit_ms) == ((), idle.version, 9000)


def test_a_member_that_the_primary_may_not_know_cannot_confirm_itself():
    group = Group(standbys=())
    group.start("b1")
    group.start("b2", "b1+b2")
    assert (group.is_confirmed(), group.required()) == (False, (set(), set()))


@pytest.mark.parametrize("count", [failsafe.EARLIER_MAX, failsafe.EARLIER_MAX + 1])
def test_too_many_entries_are_all_forgotten(group, count):
    names = [f"b{number + 1}" for number in range(count)]
    for name in names:
        group.start(name)
    group.expire_all()
    group.start("b9", "+".join(names))
    assert group.is_confirmed() == (count == failsafe.EARLIER_MAX)


def test_restarts_under_one_name_add_no_entries(group):
    for number in range(2, 9):
        group.start(f"b{number}", "b2")
    assert group.required() == ({"b1", "b2"}, set())


@pytest.mark.parametrize("replaced", [False, True])
@pytest.mark.parametrize("later_owner", [False, True])
def test_a_removed_member_can_return_unless_an_owner_may_lack_it(group, replaced, later_owner):
    if replaced:
        group.start("b2")
    group.expire_all()
    group.remove("b")
    assert group.required("c") == (set(), set())
    if later_owner:
        register(group, "a")
        assert group.primary() == "a"
    group.start("b3", "b1+b2")
    assert group.is_confirmed() != later_owner


def test_a_removed_member_that_returns_under_another_name_can_claim_the_old_one_later(group):
    group.expire_all()
    group.remove("b")
    group.start("b2")
    assert not group.primary()
    group.start("b2", "b1")
    assert group.primary() == "b"


@pytest.mark.parametrize(
    ("since", "key_since", "suffices"),
    [(1, 0, False), (1, 1, True), (1, 5, True), (1, 6, False), (7, 7, True), (7, 8, False)],
)
def test_a_stop_suffices_only_if_no_primary_knows_another_certificate(since, key_since, suffices):
    entry = Successor(member="b", incarnation="b1", since=since, key_since=key_since, stopped=True)
    names, stops = failsafe.requirements(Failsafe(confirmed=5, earlier=(entry,)), "b")
    assert (bool(stops), bool(names)) == (suffices, not suffices)


def test_nothing_is_kept_below_the_feature_level():
    group = Group(REPLACEMENT_LEVEL - 1)
    group.start("b2", "b1+b2")
    assert (group.is_confirmed(), record(group).earlier) == (False, ())
