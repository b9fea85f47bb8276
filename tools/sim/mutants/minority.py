"""Mutants of the rules that keep primaries in their roles while a minority of nodes is troubled."""

from typing import Any

from coord.client.lease.records import Lease
from coord.client.transport import hedging
from coord.core.vouching import Voter
from coord.engine import window
from coord.engine.raft import snapshot_transfer
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.handover import LeaderHandover
from coord.engine.raft.replication import Replicator
from coord.engine.raft.slow_links import SlowLinks
from coord.engine.raft.stepper import Stepper
from coord.errors import TooMuch
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches


@mutant("a leader with a nearly full disk still renews leases", troubles=("disk_nearly_full",))
def low_disk_refuses_renewals(patches: Patches) -> None:
    """The leader also stays, as if no peer had more space. A handover would hide the refusals."""

    def propose(original: Original, self: Stepper, command: bytes) -> Any:
        if self.low_on_space:
            raise TooMuch("the disk is nearly full")
        return original(self, command)

    patches.wrap(Stepper, "propose", propose)
    patches.replace(LeaderHandover, "_roomier", lambda _: [])


@mutant("a leader with a slow disk hands over", troubles=("disk_slow",))
def slow_disk_keeps_leader(patches: Patches) -> None:
    """Its followers are as patient as they can become, and nobody vouches. An election or
    vouching would hide the defect."""
    patches.replace(Voter, "vouch", lambda *_: False)

    def timeout_s(original: Original, self: Backoff) -> Any:
        self.extra_s = self.overload_s = self.limit_s
        return original(self)

    patches.wrap(Backoff, "timeout_s", timeout_s)
    patches.replace(LeaderHandover, "choose_successor", lambda _: None)
    patches.replace(SlowLinks, "choose_invitee", lambda *_: None)


@mutant("a leader with slow links is replaced", troubles=("links_delayed",))
def slow_links_keep_leader(patches: Patches) -> None:
    patches.replace(SlowLinks, "choose_invitee", lambda *_: None)


@mutant("a snapshot on a slow link does not delay heartbeats", slow_transfer=True)
def snapshot_not_paced(patches: Patches) -> None:
    for name in ("MIN_BYTES", "PIECE_BYTES"):
        patches.replace(window, name, window.MAX_BYTES)
    patches.replace(snapshot_transfer, "CHUNK_BYTES", window.MAX_BYTES)


@mutant("a snapshot transfer resumes on a new link", slow_transfer=True)
def transfer_restarts(patches: Patches) -> None:
    def on_connection(original: Original, self: Replicator, *args: Any) -> None:
        self._receiver.reset()
        original(self, *args)

    patches.wrap(Replicator, "on_connection", on_connection)


@mutant("a member tries every node within its lease", troubles=("frozen",), nodes=5)
def two_nodes_tried(patches: Patches) -> None:
    def next_attempt_ms(original: Original, lease: Lease, *args: Any) -> Any:
        return max(lease.ends_ms, original(lease, *args))

    patches.wrap(hedging, "next_attempt_ms", next_attempt_ms)
