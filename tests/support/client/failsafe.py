"""A member's failsafe tracker, in a group with the successors B and C."""

from dataclasses import replace

from coord.client.failsafe.tracker import AskPromise, FailsafeListener, FailsafeView, Peer
from coord.client.lease.actions import SendHeartbeat
from coord.client.lease.tracker import LeaseTracker
from tests.support.client.trackers import S1, only, open_session

OWN = FailsafeListener("own", "own:1", b"own")
B, C = (Peer(name, FailsafeListener(name, f"{name}:1", name.encode()), 3030) for name in "bc")
TERM = 7
VIEW = FailsafeView(
    cluster_id="c",
    version=5,
    limit_ms=20_000,
    peers=(B, C),
    registered=OWN,
    lowest_term=TERM,
    former_term=0,
    former_promise_ms=0,
    acknowledged=5,
    confirmed=True,
    tested=5,
    unreachable=(),
)
AFTER_EXPIRY = {"lowest_term": TERM + 1, "former_term": TERM, "former_promise_ms": 3030}


class Member:
    """Runs a tracker's timers, and answers for the peers in `agreeing` and for the nodes."""

    def __init__(self, tracker=None, now=0):
        self.tracker, self.now = tracker or LeaseTracker(), now
        self.agreeing, self.connected = {B, C}, False
        self.actions = []
        self.gained_ms = 0
        """How far the clock of its lease is ahead of the clock of its promises."""
        self.tracker.failsafe.node_ms = lambda: self.now - self.gained_ms

    def join(self, owned, **view):
        self.connected = True
        self.handle(open_session(self.tracker, self.now))
        self.handle(self.tracker.listening(self.now, OWN))
        self.roles(owned, **view)
        self.connected = False
        return self

    def roles(self, owned, **view):
        self.handle(self.tracker.roles(self.now, S1, 10, owned, replace(VIEW, **view)))

    def handle(self, actions):
        self.actions += actions
        for action in actions:
            if isinstance(action, AskPromise) and action.peer in self.agreeing:
                self.handle(self.tracker.promised(self.now, action.round, action.peer))
            elif isinstance(action, SendHeartbeat) and self.connected:
                self.handle(self.tracker.acked(self.now, action.session, action.sequence))

    def run_until(self, until):
        while (at := self.tracker.wake_at()) <= until:
            assert at > self.now, "the timer spins"
            self.now = at
            self.handle(self.tracker.tick(at))
        self.now = until

    def take(self, kind):
        taken, self.actions = only(kind, self.actions), []
        return taken

    def promise(self, peer=B, term=TERM, duration_ms=3030):
        return self.tracker.promise(peer, term, duration_ms)

    @property
    def until_ms(self):
        return self.tracker.authority.until_ms

    @property
    def is_primary(self):
        return self.tracker.is_primary(0, self.now)
