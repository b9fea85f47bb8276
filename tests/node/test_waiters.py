"""Applied events reach the streams and calls that they concern, and no others."""

import asyncio
from unittest.mock import Mock, call

import pytest

from coord.core import commands as c
from coord.core.events import FailsafeChanged, SlotsChanged
from coord.core.state import GroupSpec
from coord.errors import NotFound
from coord.node.waiters import BROADCAST_SLOTS_MAX, Waiters
from tests.support.node.scripted import Log


class Node(Log):
    def __init__(self, **spec):
        self.waiters, self.behind = Waiters(), False
        super().__init__(**spec)

    def observe(self, events):
        if not self.behind:
            self.waiters.notify(self.state, events)

    def attach(self, *sessions, identity=""):
        stream = Mock()
        for session in sessions:
            self.waiters.attach(self.state, session, stream, identity)
        stream.reset_mock()
        return stream


def closings(stream):
    """The sessions and causes, if the stream was told nothing else."""
    assert all(one.args[2] and one[0] == "closed" for one in stream.mock_calls)
    return [one.args[:2] for one in stream.mock_calls]


def test_a_session_moves_to_its_latest_stream_and_gets_its_roles_there():
    node = Node()
    a, _ = node.join("a"), node.join("b")
    old, new = node.attach(b"a", b"b"), Mock()
    for _ in range(2):
        node.waiters.attach(node.state, b"a", new)
    assert new.mock_calls == [call.roles_changed(a, node.state.applied)]
    assert node.waiters.streams == [old, new]
    for _ in range(2):
        node.waiters.detach(old)
    assert (node.waiters.stream_of(1), node.waiters.stream_of(2)) == (new, None)
    node.apply(c.Renew(handles=(2, 1), sequences=(4, 5)))
    assert (new.mock_calls[1:], old.mock_calls) == ([call.acked([(b"a", 5)])], [])


def test_a_detached_stream_hears_nothing_of_a_session_that_opens_later():
    node = Node()
    stream = node.attach(b"a", identity="svc")
    node.waiters.detach(stream)
    assert (node.waiters.unverified, node.waiters.streams) == ({}, [])
    node.join("a", identity="svc")
    assert stream.mock_calls == []


@pytest.mark.parametrize("by_snapshot", [False, True])
@pytest.mark.parametrize("identity", ["", "svc", "other"])
def test_a_stream_that_came_first_gets_the_session_only_if_it_owns_it(identity, by_snapshot):
    node = Node()
    node.attach(b"a", identity="earlier")
    stream, node.behind = node.attach(b"a", b"x", identity=identity), by_snapshot
    session = node.join("a", identity="svc")
    if by_snapshot:
        node.waiters.on_snapshot(node.state)
    if identity == "other":
        assert (closings(stream), node.waiters.stream_of(1)) == ([(b"a", "unknown")], None)
    else:
        assert (stream.mock_calls[0], node.waiters.stream_of(1)) == (call.opened(session), stream)
    assert b"a" not in node.waiters.unverified


def test_after_a_snapshot_streams_get_their_roles_or_the_end_of_their_session():
    node = Node()
    a, b = node.join("a"), node.join("b")
    live, ended, node.behind = node.attach(b"a"), node.attach(b"b"), True
    node.end(b)
    node.waiters.on_snapshot(node.state)
    assert live.mock_calls == [call.roles_changed(a, node.state.applied)]
    assert (closings(ended), node.waiters.stream_of(2)) == ([(b"b", "ended")], None)


def test_an_unknown_session_is_closed_once():
    node = Node()
    stream = node.attach(b"x", identity="svc")
    node.waiters.close_unknown([b"y", b"x", b"x"])
    assert (closings(stream), node.waiters.unverified) == ([(b"x", "unknown")], {})
    later = node.attach(b"x")
    node.waiters.detach(stream)
    node.waiters.close_unknown([b"x"])
    assert closings(later) == [(b"x", "unknown")]


@pytest.mark.parametrize("slots", [BROADCAST_SLOTS_MAX, BROADCAST_SLOTS_MAX + 1])
def test_a_grant_is_announced_to_a_small_group_and_otherwise_to_the_owner(slots):
    node = Node(slots=slots)
    node.apply(c.PutGroup(request_id="", name="h", spec=GroupSpec()))
    a, b, _ = node.join("a"), node.join("b"), node.join("c", "h")
    stream = node.attach(b"a", b"b", b"c")
    node.grant(b, slots - 1)
    told = [a, b] if slots == BROADCAST_SLOTS_MAX else [b]
    assert stream.mock_calls == [call.roles_changed(one, node.state.applied) for one in told]
    stream.reset_mock()
    events = [SlotsChanged("gone", (0,)), FailsafeChanged("gone"), FailsafeChanged("h")]
    node.waiters.notify(node.state, [FailsafeChanged("g"), SlotsChanged("g", (0, slots)), *events])
    assert [one.args[0].member for one in stream.mock_calls] == ["a", "b", "c"]
    node.waiters.detach(stream)
    node.waiters.notify(node.state, [SlotsChanged("g", (0,)), *events])
    assert len(stream.mock_calls) == 3


def test_an_owner_gets_its_roles_before_the_request_to_release():
    node = Node(release_timeout_ms=300)
    session = node.grant(node.join("a"))
    stream = node.attach(b"a")
    node.apply(c.AskRelease(asked=(c.AskedRelease(group="g", slot=0, term=1),), reason="why"))
    assert stream.mock_calls == [
        call.roles_changed(session, node.state.applied),
        call.release_requested(session, 0, 1, 300, "why"),
    ]


def test_members_get_their_roles_when_the_release_timeout_changes():
    node = Node()
    session = node.join("a")
    stream, counts = node.attach(b"a"), []
    for generation, timeout_ms in enumerate((300, 300, 400), 1):
        spec = GroupSpec(release_timeout_ms=timeout_ms)
        node.apply(c.PutGroup(request_id="", name="g", spec=spec, generation=generation))
        counts.append(stream.roles_changed.call_count)
    assert counts == [1, 1, 2]
    node.apply(c.DeleteGroup(request_id="", name="g"))
    node.end(session)
    assert stream.mock_calls[2:] == [call.closed(b"a", "closed", "")]


def test_members_get_their_roles_when_a_pause_begins_or_ends():
    node = Node()
    node.join("a")
    stream, counts = node.attach(b"a"), []
    for paused in (False, True, True, False):
        node.apply(c.SetPause(request_id="", group="g", paused=paused))
        counts.append(stream.roles_changed.call_count)
    assert counts == [1, 2, 2, 3]


def test_a_member_learns_once_why_its_session_is_over():
    node = Node()
    a, b = node.grant(node.join("a")), node.join("b")
    stream = node.attach(b"a", b"b")
    node.apply(c.Refuse(handle=b.handle, reason="late"))
    node.apply(c.Renew(handles=(b.handle,), sequences=(1,)))
    node.end(a)
    assert stream.closed.mock_calls == [
        call(b"b", "refused", "late"),
        call(b"a", "closed", ""),
    ]
    again = node.attach(b"b")
    node.apply(c.Renew(handles=(b.handle,), sequences=(2,)))
    assert again.closed.mock_calls == [call(b"b", "refused", "late")]
    last = node.attach(b"b")
    node.end(b)
    assert last.closed.mock_calls == [call(b"b", "closed", "late")]


def test_a_heartbeat_of_an_ended_session_is_not_acknowledged():
    node = Node()
    session = node.join("a")
    stream, node.behind = node.attach(b"a"), True
    node.end(session)
    node.behind = False
    node.apply(c.Renew(handles=(session.handle,), sequences=(1,)))
    assert closings(stream) == [(b"a", "ended")]


async def test_every_caller_that_still_waits_gets_the_outcome():
    node = Node()
    cancelled, done, rejected, barrier, other = (asyncio.Future() for _ in range(5))
    cancelled.cancel()
    node.waiters.outcomes |= {"r": [cancelled, done], "s": [rejected]}
    node.waiters.barriers |= {5: barrier, 6: other}
    for _ in range(2):
        node.apply(c.AddAuditEntry(request_id="r"))
        node.apply(c.DeleteGroup(request_id="s", name="gone"))
        node.apply(c.Barrier(tokens=(4, 5)))
    assert (done.result(), barrier.result()) == (node.state.requests["r"], None)
    with pytest.raises(NotFound, match="no group 'gone'") as error:
        rejected.result()
    assert error.value.facts == {"log_index": "3"}
    assert (node.waiters.outcomes, node.waiters.barriers) == ({}, {6: other})
