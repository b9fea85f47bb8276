"""A lease counts from when this node received the entry that was committed."""

import pytest

from coord.core.commands import AddAuditEntry
from coord.wire.commands import encode_command


@pytest.mark.parametrize("reported", [True, False])
def test_an_overwritten_entry_does_not_pass_its_receive_time_on(replicas, reported):
    """There are two safeguards: the new entry's time replaces the old one; and if the engine does
    not report the new entry, the time of another Raft term is ignored."""
    old = replicas.settle()
    replicas.run(500)
    replicas.cut = {frozenset((old.name, peer.name)) for peer in replicas.others(old.name)}
    for number in range(10):
        note = AddAuditEntry(request_id=str(number), action="test", target="", outcome="")
        old.replica.submit(note.request_id, encode_command(note))
    old.step()
    replicas.run(5000)
    uncommitted = range(old.replica.state.applied + 1, old.engine.status().last_index + 1)

    sent_ms = replicas.clock.ms
    session = replicas.join(replicas.settle(), "a")
    step, delayed = old.engine.step, []

    def step_without_commits(**_):
        ready = step()
        delayed.extend(ready.committed)
        ready.committed = []
        if not reported:
            ready.appended = []
        return ready

    old.engine.step = step_without_commits
    replicas.cut.clear()
    replicas.until(lambda: any(session in entry.command for entry in delayed))
    replicas.run(200)
    ready = old.replica.step()
    ready.committed = delayed
    old.replica.finish(ready)

    handle = old.replica.state.handles[session]
    assert old.replica.state.sessions[handle].opened_index in uncommitted
    assert old.replica.snapshots.index == 0, "a snapshot would restart every lease"
    silent_ms = old.replica.leases.silent_ms(handle)
    assert silent_ms <= replicas.clock.ms - sent_ms
    assert silent_ms == pytest.approx(200 if reported else 0, abs=2)
