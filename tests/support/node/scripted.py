"""An engine that does what a test tells it, and a state to which a test applies entries."""

from math import inf

from coord.core.commands import Ending, Grant, Open, PutGroup, Transfer
from coord.core.fsm.machine import apply
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import initial_roster
from coord.core.state import Cause, GroupSpec, Opening, Settings, State
from coord.engine.interface import EngineStatus, LeaderStatus, PeerStatus, RaftRole, Ready
from coord.wire.commands import decode_command

SETTINGS = Settings(cluster_id="c", lease_default_ms=2000, drift_ppm=0)
RAFT_TERM = 7


class ScriptedEngine:
    has_input = low_on_space = False
    poll_ms = 50
    idle, ticked = False, ()
    roster = (initial_roster(("n1", "n2", "n3")), 0)

    def __init__(self):
        self.role = LeaderStatus(False, None, RAFT_TERM, 0)
        self.peers = (PeerStatus("n2", True, 1), PeerStatus("n3", True, 1))
        self.ready, self.snapshot, self.refusal = Ready(), None, None
        self.commit_index, self.due, self.quorum = 0, 1e9, True
        self.calls, self._proposed = [], []

    def lead(self, raft_term=RAFT_TERM, noop_index=1):
        self.role = LeaderStatus(True, "n1", raft_term, noop_index, True)

    def follow(self, leader, lost_s=inf):
        self.role = LeaderStatus(False, leader, RAFT_TERM, 0, lost_s == inf, lost_s)

    def proposed(self):
        """The commands since the last call."""
        commands, self._proposed = self._proposed, []
        return commands

    def propose(self, command):
        if self.refusal:
            raise self.refusal
        self._proposed.append(decode_command(command))

    def start(self):
        return self.snapshot

    def step(self, expects_proposal=False):
        ready, self.ready = self.ready, Ready()
        return ready

    def poll_sync(self):
        return []

    def observe_report(self, peer, report):
        pass

    def is_idle(self):
        return self.idle

    def tick(self):
        return self.ticked

    def due_s(self):
        return self.due

    def leadership(self):
        return self.role

    def status(self):
        return EngineStatus(
            role=RaftRole.LEADER if self.role.is_leader else RaftRole.FOLLOWER,
            leader=self.role.leader,
            raft_term=self.role.raft_term,
            last_index=self.commit_index,
            commit_index=self.commit_index,
            first_index=1,
            quorum=self.quorum,
            peers=self.peers,
        )

    def __getattr__(self, name):
        return lambda *arguments: self.calls.append((name, *arguments))


class Log:
    """Applies entries. The group `g` exists, and a member's session id is its name."""

    def __init__(self, **spec):
        self.state = State(settings=SETTINGS, feature_level=FEATURE_LEVEL)
        self.apply(PutGroup(request_id="", name="g", spec=GroupSpec(**spec)))

    def apply(self, command):
        events = apply(self.state, self.state.applied + 1, command)
        self.observe(events)
        return events

    def observe(self, events):
        pass

    def join(self, member, group="g", **fields):
        opening = Opening(id=member.encode(), group=group, member=member, **fields)
        self.apply(Open(request_id="", opening=opening))
        return self.state.session_of(group, member)

    def grant(self, session, slot=0):
        term = self.state.groups[session.group].slots[slot].term
        grant = Grant(
            group=session.group, slot=slot, judged_term=term, judged_owner=0, to=session.handle
        )
        self.apply(Transfer(grants=(grant,)))
        return session

    def end(self, session):
        self.apply(Transfer(endings=(Ending(handle=session.handle, cause=Cause.CLOSED),)))
