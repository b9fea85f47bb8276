"""Heartbeats carry diagnostics only until the leader is known to have them."""

import pytest

from coord.api.v1.member_pb2 import Ack, Beat
from coord.api.v1.types_pb2 import Diagnostics, ResponseHeader
from coord.client.member.diagnostics import DiagnosticsSender


class Member:
    def __init__(self):
        self.sender, self.session, self.sequence = DiagnosticsSender(), b"1", 0

    def carries(self):
        self.sequence += 1
        beat = Beat(session_id=self.session, sequence=self.sequence)
        self.sender.add_to(beat)
        return beat.HasField("diagnostics")

    def ack(self, sequence=None, raft_term=1):
        ack = Ack(session_id=self.session, sequence=sequence or self.sequence)
        self.sender.acked(ack, ResponseHeader(raft_term=raft_term))


@pytest.fixture
def member():
    """Its diagnostics have been delivered."""
    member = Member()
    member.sender.set(Diagnostics())
    for _ in range(2):  # The first acknowledgement only tells the Raft term.
        assert member.carries()
        member.ack()
    assert not member.carries()
    return member


def test_a_member_without_diagnostics_sends_none():
    member = Member()
    assert not member.carries()
    member.ack()
    assert not member.carries()


def test_the_acknowledgement_of_an_earlier_heartbeat_does_not_deliver_a_change(member):
    member.sender.set(Diagnostics(examined=True))
    assert member.carries()
    member.ack(member.sequence - 1)
    assert member.carries()
    member.ack(member.sequence - 1)
    assert not member.carries()


def test_they_are_sent_again_to_another_leader(member):
    member.ack(raft_term=2)
    assert member.carries()
    member.ack(raft_term=2)
    assert not member.carries()


def test_they_are_sent_again_in_a_new_session(member):
    member.session, member.sequence = b"2", 0
    assert member.carries()
