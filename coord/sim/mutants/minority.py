"""Mutants of the rules that keep primaries in their roles while a minority of nodes is troubled."""

from collections.abc import Callable
from typing import Any

from coord.client.transport import hedging
from coord.engine import window
from coord.engine.raft import snapshot_transfer
from coord.engine.raft.handover import Handover
from coord.engine.raft.replication import Replicator
from coord.engine.raft.slow_links import SlowLinks
from coord.engine.raft.stepper import Stepper
from coord.errors import TooMuch
from coord.sim.mutants.base import Mutant
from coord.sim.patches import Patches


def low_disk_refuses_renewals(patches: Patches) -> None:
    """The leader also stays, as if no peer had more space. A handover would hide the refusals."""

    def propose(original: Callable[..., Any], self: Stepper, command: bytes) -> Any:
        if self.low_on_space:
            raise TooMuch("the disk is nearly full")
        return original(self, command)

    patches.wrap(Stepper, "propose", propose)
    patches.replace(Handover, "_roomier", lambda _: [])


def slow_disk_keeps_leader(patches: Patches) -> None:
    patches.replace(Handover, "choose_successor", lambda _: None)
    patches.replace(SlowLinks, "choose_invitee", lambda *_: None)


def slow_links_keep_leader(patches: Patches) -> None:
    patches.replace(SlowLinks, "choose_invitee", lambda *_: None)


def snapshot_is_not_paced(patches: Patches) -> None:
    for name in ("MIN_BYTES", "PIECE_BYTES"):
        patches.replace(window, name, window.MAX_BYTES)
    patches.replace(snapshot_transfer, "CHUNK_BYTES", window.MAX_BYTES)


def transfer_restarts(patches: Patches) -> None:
    def on_connection(original: Callable[..., Any], self: Replicator, *args: Any) -> None:
        self._receiver.reset()
        original(self, *args)

    patches.wrap(Replicator, "on_connection", on_connection)


def only_two_nodes_are_tried(patches: Patches) -> None:
    def next_attempt_ms(original: Callable[..., Any], lease: hedging.Lease, *args: Any) -> Any:
        return max(lease.ends_ms, original(lease, *args))

    patches.wrap(hedging, "next_attempt_ms", next_attempt_ms)


MINORITY_MUTANTS = (
    Mutant(
        name="low-disk-refuses-renewals",
        safeguard="a leader with a nearly full disk still renews leases",
        change=low_disk_refuses_renewals,
        troubles=("disk_nearly_full",),
    ),
    Mutant(
        name="slow-disk-keeps-leader",
        safeguard="a leader with a slow disk hands over",
        change=slow_disk_keeps_leader,
        troubles=("disk_slow",),
    ),
    Mutant(
        name="slow-links-keep-leader",
        safeguard="a leader with slow links is replaced",
        change=slow_links_keep_leader,
        troubles=("links_delayed",),
    ),
    Mutant(
        name="snapshot-not-paced",
        safeguard="a snapshot on a slow link does not delay heartbeats",
        change=snapshot_is_not_paced,
        slow_transfer=True,
    ),
    Mutant(
        name="transfer-restarts",
        safeguard="a snapshot transfer resumes on a new link",
        change=transfer_restarts,
        slow_transfer=True,
    ),
    Mutant(
        name="two-nodes-tried",
        safeguard="a member tries every node within its lease",
        change=only_two_nodes_are_tried,
        troubles=("frozen",),
        nodes=5,
    ),
)
