"""A lease counts from when this node received the entry that was committed."""

from coord.core.commands import Note
from coord.wire.commands import encode_command


def test_an_overwritten_entry_does_not_pass_its_receive_time_on(replicas):
    old = replicas.settle()
    replicas.run(500)
    replicas.cut = {frozenset((old.name, peer.name)) for peer in replicas.others(old.name)}
    for number in range(10):
        note = Note(request_id=str(number), action="test", target="", outcome="")
        old.replica.submit(note.request_id, encode_command(note))
    old.step()
    replicas.run(5000)
    uncommitted = range(old.replica.state.applied + 1, old.engine.status().last_index + 1)

    sent_ms = replicas.clock.ms
    session = replicas.join(replicas.settle(), "a")
    replicas.cut.clear()
    replicas.until(lambda: session in old.replica.state.handles)

    handle = old.replica.state.handles[session]
    assert old.replica.state.sessions[handle].opened_index in uncommitted
    assert old.replica.snapshot_index == 0, "a snapshot would restart every lease"
    assert old.replica.leases.silent_ms(handle) <= replicas.clock.ms - sent_ms
