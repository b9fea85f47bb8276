"""Mutants of the rules for renewals without a disk, numbered as in the guarantees.

That of rule 6 is `core.expiry_unchecked`.
"""

from typing import Any

from coord.core import vouching
from coord.core.vouching import Consents, Poll, UnappliedLog, Voter
from coord.node.vouching.exchange import Exchange
from coord.node.vouching.reports import KeptReports
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches

# ---- rule 1 ----


@mutant("nodes vouch while their disks stall", disk_check="stall")
def nobody_vouches(patches: Patches) -> None:
    patches.replace(Voter, "vouch", lambda *_: False)


@mutant("an acknowledgement needs a majority that vouches", disk_check="asker alone")
def one_node_vouches(patches: Patches) -> None:
    def count(self: Poll, node: str, handles: Any) -> Any:
        return [(one, self.sequences.pop(one)) for one in handles if one in self.sequences]

    patches.replace(Poll, "count", count)


@mutant("only nodes with the same list of voters count", disk_check="voters removed")
def any_voters_vouch(patches: Patches) -> None:
    patches.replace(Exchange, "_votes_among", lambda *_: True)


# ---- rule 2 ----


@mutant("no node vouches for a session that has ended", disk_check="heartbeat after failover")
def ended_session_vouched(patches: Patches) -> None:
    patches.replace(Voter, "_known_renewal", lambda self, state, request: request.renewed_index)


@mutant("an unapplied ending prevents vouching", disk_check="heartbeat after failover")
def unapplied_ending_ignored(patches: Patches) -> None:
    patches.replace(vouching, "scan_log", lambda _: UnappliedLog())


@mutant("a session's first renewal is committed", disk_check="asker alone")
def open_counts_as_renewal(patches: Patches) -> None:
    patches.replace(vouching, "_last_renewal", lambda state, one: state.renewed[one.handle][0])


@mutant("a node that has consented does not vouch", disk_check="heartbeat after consent")
def vouches_after_consent(patches: Patches) -> None:
    def may_be_expiring(self: Voter, handle: int, index: int) -> bool:
        return self.unknown_up_to is None or index <= self.unknown_up_to

    patches.replace(Voter, "_may_be_expiring", may_be_expiring)


@mutant(
    "a restarted node vouches only after a new renewal",
    disk_check="heartbeat after consent and restart",
)
def restart_forgets_consent(patches: Patches) -> None:
    patches.wrap(
        Voter, "begin", lambda begin, self, state, _, **rest: begin(self, state, 0, **rest)
    )


@mutant("vouching ends before a restored cluster grants", disk_check="stall beyond lease_max")
def vouching_unlimited(patches: Patches) -> None:
    patches.replace(Voter, "_outlasts_restore", lambda *_: False)


# ---- rules 3 and 4 ----


@mutant("an expiry needs the consent of a majority", disk_check="asker alone")
def leader_consents_alone(patches: Patches) -> None:
    def update(original: Original, *args: Any) -> Any:
        agreed, lacking = original(*args)
        return agreed + lacking, []

    patches.wrap(Consents, "update", update)


@mutant("a node does not consent within a lease that it vouched for", disk_check="asker alone")
def consents_within_lease(patches: Patches) -> None:
    def consent(original: Original, self: Voter, *args: Any) -> Any:
        self._vouched_until_ms.clear()
        return original(self, *args)

    patches.wrap(Voter, "consent", consent)


# ---- rule 5 ----


def ignore_change(patches: Patches, *, at_start: bool) -> None:
    def follow(original: Original, self: Voter, *args: Any) -> None:
        starts, before_ms = not self.voters.id, self._changed_ms
        original(self, *args)
        if starts == at_start:
            self._changed_ms = -(1 << 40) if starts else before_ms

    patches.wrap(Voter, "follow", follow)


@mutant("a node's start counts as vouching", disk_check="voter restarts")
def restart_forgets_vouching(patches: Patches) -> None:
    ignore_change(patches, at_start=True)


@mutant("a change of the nodes counts as vouching", disk_check="voters removed")
def new_voters_consent_at_once(patches: Patches) -> None:
    ignore_change(patches, at_start=False)


# ---- reports ----


@mutant("what came with a vouched heartbeat reaches the leader", disk_check="taken not logged")
def vouched_reports_dropped(patches: Patches) -> None:
    patches.replace(KeptReports, "keep", lambda *_: None)
