"""What a member tells its code when the lease is ending, and when it is renewed after all."""

import asyncio
import time
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

import coord
from coord.client.member import suspension
from coord.errors import InvalidArgument
from tests.support.client.fake_cluster import FakeCluster
from tests.support.client.sessions import session_of
from tests.support.waiting import until

pytestmark = pytest.mark.slow

LEASE_MS, MARGIN_MS = 4000, 2000


class Service:
    """Records its callbacks. The tests end no process, so `test_overdue.py` has the exits."""

    def __init__(self, cluster):
        self.cluster, self.events, self.left_ms = cluster, [], []
        self.may_stop = asyncio.Event()
        self.may_stop.set()

    def on_promote(self, grant):
        self.events.append(("promote", grant.slot, self.member.term(grant.slot)))

    async def on_demote(self, grant):
        self.events.append(("demote", grant.slot, self.member.term(grant.slot)))
        self.left_ms.append(self.member.lease_left_ms())
        await self.may_stop.wait()

    async def cut_off_until(self, condition):
        self.cluster.leaderless = True
        await until(condition)
        self.cluster.leaderless = False

    async def renewed(self):
        await until(lambda: self.member.lease_left_ms() > MARGIN_MS + LEASE_MS // 4)


@asynccontextmanager
async def primary(callbacks=("on_promote", "on_demote"), slots=1, **options):
    async with FakeCluster(nodes=1, lease_ms=LEASE_MS, slots=slots) as cluster:
        service = Service(cluster)
        options = {"stop_margin_ms": MARGIN_MS, "end_stuck_callbacks": False} | options
        options |= {name: getattr(service, name) for name in callbacks}
        service.member = coord.Member("payments", "a", endpoints=cluster.endpoints, **options)
        async with service.member:
            await until(lambda: len(service.member.terms()) == slots)
            yield service
            service.may_stop.set()


async def test_callbacks_stop_at_the_margin_and_resume_under_the_same_terms():
    async with primary(slots=2) as service:
        await service.cut_off_until(lambda: len(service.left_ms) == 2)
        assert all(0 < left_ms <= MARGIN_MS for left_ms in service.left_ms)
        await until(lambda: len(service.events) == 6)
        promotions = [("promote", 0, 1), ("promote", 1, 2)]
        assert service.events == [
            *promotions,
            ("demote", 0, None),
            ("demote", 1, None),
            *promotions,
        ]
        assert service.member.terms() == {0: 1, 1: 2}
        assert service.cluster.count("released") == 0


async def test_a_suspended_member_sets_no_timer_until_it_is_renewed(monkeypatch):
    timers = Mock(wraps=suspension.DeadlineTimer)
    monkeypatch.setattr(suspension, "DeadlineTimer", timers)
    async with primary() as service:
        service.cluster.leaderless = True
        await until(lambda: service.left_ms)
        timers.reset_mock()
        await until(lambda: not service.member.lease_left_ms())
        timers.assert_not_called()
        service.cluster.leaderless = False


async def test_the_suspension_of_many_slots_is_logged_once(caplog):
    async with primary(slots=5) as service:
        await service.cut_off_until(lambda: len(service.left_ms) == 5)
        await until(lambda: "suspended: " in caplog.text)
        assert " and 4 more: " in caplog.text


async def test_no_slot_resumes_once_an_earlier_resumption_has_used_up_the_renewal():
    async with primary(slots=2) as service:
        member, resumed = service.member, []

        def block_until_the_margin(grant):
            resumed.append(grant.slot)
            service.cluster.leaderless = True
            while member.lease_left_ms() > MARGIN_MS:
                time.sleep(0.01)

        session_of(member).runner.callbacks.on_promote = block_until_the_margin
        await service.cut_off_until(lambda: len(service.left_ms) == 2)
        await until(lambda: resumed)
        assert len(resumed) == 1
        service.cluster.leaderless = False


async def test_the_default_margin_is_a_quarter_and_on_demote_runs_once_for_a_lost_term():
    async with primary(stop_margin_ms=None) as service:
        await service.cut_off_until(lambda: not service.member.lease_left_ms())
        await until(lambda: len(service.events) == 3)
        assert service.events == [("promote", 0, 1), ("demote", 0, None), ("promote", 0, 2)]
        assert 0 < service.left_ms[0] <= LEASE_MS // 4


async def test_with_a_margin_of_0_only_the_work_stops_early():
    cancelled = []

    async def work(grant):
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.append((service.member.term(), len(service.events)))

    async with primary(stop_margin_ms=0) as service:
        running = asyncio.create_task(service.member.run_while_primary(work))
        await service.cut_off_until(lambda: service.left_ms)
        assert (cancelled, service.left_ms) == ([(1, 1)], [0])
    await running


@pytest.mark.parametrize("callbacks", [(), ("on_promote",)])
async def test_a_member_with_nothing_to_stop_is_primary_until_the_lease_ends(callbacks):
    async with primary(callbacks) as service:
        service.cluster.leaderless = True
        await until(lambda: not service.member.is_primary())
        assert service.member.lease_left_ms() == 0
        service.cluster.leaderless = False


async def test_a_slow_on_demote_delays_the_resumption_and_a_switchover():
    async with primary() as service:
        service.may_stop.clear()
        await service.cut_off_until(lambda: service.left_ms)
        await service.renewed()
        assert (len(service.events), service.member.is_primary()) == (2, False)
        service.cluster.request_release()
        sent = service.cluster.count("beats")
        await until(lambda: service.cluster.count("beats") > sent + 2)
        assert service.cluster.count("released") == 0
        service.may_stop.set()
        await until(lambda: len(service.events) == 3)
        assert service.events[1:] == [("demote", 0, None), ("promote", 0, 2)]


async def test_an_on_demote_that_hangs_after_a_renewal_costs_the_slot():
    async with primary() as service:
        service.cluster.release_timeout_ms = 100
        service.cluster.grant()
        service.may_stop.clear()
        await service.cut_off_until(lambda: service.left_ms)
        await service.renewed()
        await until(lambda: service.cluster.vacated_s)


async def test_a_suspended_member_may_step_down():
    async with primary() as service:
        service.cluster.leaderless = True
        await until(lambda: service.left_ms)
        await service.member.step_down()
        service.cluster.leaderless = False
        await until(lambda: len(service.events) == 3)
        assert service.events[2] == ("promote", 0, 2)


async def test_an_on_promote_that_does_the_work_is_cancelled_and_called_again():
    terms = []

    async def on_promote(grant):
        terms.append(grant.term)
        try:
            await asyncio.Event().wait()
        finally:
            terms.append(None)

    async with primary((), on_promote=on_promote) as service:
        await service.cut_off_until(lambda: len(terms) == 2)
        await until(lambda: terms == [1, None, 1])


async def test_what_returned_work_has_left_running_is_stopped_and_the_work_runs_again():
    tasks = []

    async def work(grant):
        tasks.append(asyncio.create_task(asyncio.Event().wait()))

    async with primary(()) as service:
        running = asyncio.create_task(service.member.run_while_primary(work))
        await until(lambda: tasks)
        await service.cut_off_until(tasks[0].cancelled)
        await until(lambda: len(tasks) == 2)
        assert service.member.term() == 1
    await running


async def test_a_margin_beyond_half_of_the_lease_is_cut(caplog):
    async with primary(stop_margin_ms=60_000) as service:
        await service.cut_off_until(lambda: service.left_ms)
        assert service.left_ms[0] <= LEASE_MS // 2
        await until(lambda: "stop_margin_ms=60000 is cut to half of the lease" in caplog.text)


def test_a_negative_margin_is_refused():
    with pytest.raises(InvalidArgument, match="stop_margin_ms must be 0 or more"):
        coord.Member("payments", "a", endpoints="127.0.0.1:1", stop_margin_ms=-1)
