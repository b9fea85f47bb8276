"""How a member takes the place of its earlier processes, with scripted links."""

import asyncio
from dataclasses import asdict, replace
from unittest.mock import AsyncMock, Mock

import pytest

from coord.api.v1.failsafe_pb2 import FailsafeRoles
from coord.client.failsafe.handoff import Endpoint, FailsafeHandoff
from coord.client.failsafe.incarnation import FailsafeIncarnation
from coord.client.failsafe.messages import view_from_proto
from coord.client.failsafe.tracker import AskPromise
from coord.client.lease.handoff import HandoffTracker
from coord.client.member import failsafe_runner as runner
from coord.errors import Unavailable
from coord.system import SystemRandomSource
from tests.support.client.failsafe import AFTER_EXPIRY, OWN, TERM, VIEW, B
from tests.support.client.trackers import S1, open_session

WAITING = replace(VIEW, **AFTER_EXPIRY, registered=None, confirmed=False)
ENDPOINT = Endpoint("key", "00", "own", "own", 1)


async def settle():
    for _ in range(10):
        await asyncio.sleep(0)


class Process:
    """It has started while `earlier` still ran."""

    def __init__(self, cluster):
        self.earlier, own = (
            FailsafeIncarnation(cluster, "g", "a", SystemRandomSource()) for _ in range(2)
        )
        self.links = AsyncMock(incarnation=own, set_peers=Mock())
        self.links.open.return_value = OWN, replace(ENDPOINT, random_incarnation="outdated")
        self.tracker, self.events = HandoffTracker(lambda _: None), []
        self.registration = Mock(promise_ms=0, stopped_certificates=("1", "2", "3"))
        pool = Mock(endpoints=(), failsafe_links=lambda *_: self.links)
        pool.clock.member_ms = lambda: 0
        self.runner = runner.FailsafeRunner(
            "g", "a", None, self.tracker, self.registration, pool, self.run_actions
        )

    def run_actions(self, actions):
        self.events.append(list(actions))

    async def roles(self, **view):
        """Returns the name under which it then answers."""
        self.tracker.failsafe.update(S1, replace(WAITING, **view), is_owner=False)
        self.runner.follow_roles()
        await settle()
        return self.tracker.failsafe.listener.incarnation


@pytest.fixture
async def process(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "CLAIM_S", 0)
    yield (process := Process(str(tmp_path)))
    await process.runner.close()
    process.earlier.release()
    process.links.incarnation.release()


async def test_an_earlier_name_is_taken_once_and_only_when_its_process_is_gone(process):
    open_session(process.tracker, 0)
    own, name = await process.roles(), process.earlier.name
    assert await process.roles(earlier_names=(name,)) == own
    process.earlier.release()
    assert await process.roles(earlier_names=(name,), confirmed=True) == own
    assert await process.roles(earlier_names=(name,)) == name
    assert len(process.events) == 2
    assert process.tracker.endpoint == ENDPOINT


@pytest.mark.parametrize("handed_over", [False, True])
async def test_free_names_are_taken_before_the_first_answer(process, handed_over):
    names = sorted([process.earlier.name, process.links.incarnation.name])
    process.earlier.release()
    registered = replace(OWN, incarnation="+".join(names))
    view = {"registered": registered} if handed_over else {"earlier_names": names}
    assert await process.roles(**view) == registered.incarnation
    assert len(process.events) == 1


async def test_a_process_with_a_random_name_learns_of_later_stops(process):
    process.links.incarnation.name = "random"
    await process.roles()
    await process.roles(earlier_names=("random",), stopped_certificates=("2", "4", "5"))
    assert process.tracker.failsafe.stopped_certificates == ("3", "2", "4", "5")


@pytest.mark.parametrize("has_session", [False, True])
async def test_a_replaced_process_reports_its_stop_once_it_has_no_session(process, has_session):
    if has_session:
        open_session(process.tracker, 0)
    await process.roles()
    process.runner.handle_replaced()
    assert process.registration.stopped.called != has_session


async def test_each_outage_of_a_link_is_logged_once(process, monkeypatch):
    monkeypatch.setattr(runner, "log", log := Mock())
    down = Unavailable("down")
    for error, peers, lines in (
        (down, [B], 1),
        (down, [B], 1),
        (None, [B], 1),
        (down, [B], 2),
        (down, [], 3),
    ):
        await process.roles(peers=peers)
        process.links.ask.side_effect = error
        process.runner.ask(AskPromise(B, TERM, 1, 0))
        await settle()
        assert log.warning.call_count == lines


async def test_repeated_promises_leave_one_timer_which_clears_the_stored_one(process, monkeypatch):
    timers, left_ms = [], Mock(return_value=3000)

    def call_later(_, callback, *arguments):
        timers.append(Mock(fire=lambda: callback(*arguments)))
        return timers[-1]

    with monkeypatch.context() as patch:
        patch.setattr(type(process.tracker.failsafe), "promise_left_ms", left_ms)
        patch.setattr(asyncio.get_running_loop(), "call_later", call_later)
        for _ in range(3):
            process.runner._store_promise(3000)
        process.registration.set_promise.assert_called_with(3000)
        (timer,) = (one for one in timers if not one.cancel.called)
        left_ms.return_value = 0
        timer.fire()
    process.registration.set_promise.assert_called_with(0)
    assert len(timers) == 3


def test_the_view_has_all_of_the_roles_and_a_handoff_all_but_the_earlier_processes():
    def entry(listener, **fields):
        return asdict(listener) | fields

    earlier = {"earlier_names": ("x",), "stopped_certificates": ("1",)}
    view = replace(VIEW, peers=(B,), unreachable=("b",))
    fields = asdict(view) | earlier | {"registered": entry(OWN), "limit": {"seconds": 20}}
    del fields["peers"], fields["limit_ms"], fields["former_promise_ms"]
    successor = entry(B.listener, member="b", promise={"seconds": 3, "nanos": 30_000_000})
    received = view_from_proto(FailsafeRoles(successors=[successor], **fields))
    assert received == replace(view, **earlier)
    assert FailsafeHandoff.from_json(FailsafeHandoff(received, None, 0).to_json()).view == view
    assert view_from_proto(FailsafeRoles()).registered is None
