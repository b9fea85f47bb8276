"""Mutants of the rules for renewals without a disk, numbered as in the guarantees.

A further one of rule 6 is `core.expiry_unchecked`.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from coord.client.lease.tracker import LeaseTracker
from coord.core import vouching
from coord.core.commands import CheckReceipt, Configure, Transfer
from coord.core.ids import LogIndex
from coord.core.vouching import Consents, Poll, Voter
from coord.node.vouching import exchange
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


@mutant("a new node does not vouch in its predecessor's place", disk_check="voter replaced")
def any_incarnation_vouches(patches: Patches) -> None:
    patches.replace(Exchange, "_votes_among", lambda self, voters_id: voters_id == self._voters.id)


@mutant("no node is asked to vouch before the cluster has that level", disk_check="upgrade")
def old_nodes_asked(patches: Patches) -> None:
    patches.replace(exchange, "VOUCHING_LEVEL", 0)


# ---- rule 2 ----


@mutant("no node vouches for a refused session", disk_check="session refused")
def refused_session_vouched(patches: Patches) -> None:
    patches.wrap(
        vouching, "_may_renew", lambda may, state, session: may(state, replace(session, refused=""))
    )


@mutant("no node vouches for a member in failsafe mode", disk_check="failsafe turned on")
def failsafe_member_vouched(patches: Patches) -> None:
    patches.replace(vouching, "_may_renew", lambda state, session: not session.refused)


@mutant("no node vouches for a session that has ended", disk_check="heartbeat after failover")
def ended_session_vouched(patches: Patches) -> None:
    patches.replace(Voter, "_known_renewal", lambda self, state, request: request.renewed_index)


def _ignore_unapplied(patches: Patches, kind: type) -> None:
    patches.wrap(
        vouching, "scan_log", lambda scan, log: scan(c for c in log if not isinstance(c, kind))
    )


@mutant("an unapplied ending prevents vouching", disk_check="heartbeat after failover")
def unapplied_ending_ignored(patches: Patches) -> None:
    _ignore_unapplied(patches, Transfer)


@mutant("an unapplied check of a receipt prevents vouching", disk_check="heartbeat after receipt")
def unapplied_receipt_ignored(patches: Patches) -> None:
    _ignore_unapplied(patches, CheckReceipt)


@mutant("an unapplied lower lease_max limits vouching", disk_check="lease_max lowered")
def unapplied_limit_ignored(patches: Patches) -> None:
    _ignore_unapplied(patches, Configure)


@mutant("no node vouches for roles that lack a logged release", disk_check="roles after release")
def unapplied_release_ignored(patches: Patches) -> None:
    patches.wrap(vouching, "scan_log", lambda scan, log: scan(log)._replace(releases=()))


@mutant("no node vouches for roles that lack an applied release", disk_check="roles after release")
def applied_release_ignored(patches: Patches) -> None:
    patches.replace(Voter, "on_applied", lambda *_: None)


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


@mutant("a node that has lost entries does not vouch", disk_check="voter loses renewal")
def abstaining_node_vouches(patches: Patches) -> None:
    patches.wrap(Voter, "begin", lambda begin, *args, abstaining: begin(*args, abstaining=False))


@mutant("vouching needs a renewal after the upgrade", disk_check="expiry during upgrade")
def old_renewal_vouched(patches: Patches) -> None:
    def follow(original: Original, self: Exchange, state: Any) -> None:
        if self.voter.unknown_up_to is None:
            self.voter.unknown_up_to = self._engine.status().last_index
        original(self, state)

    patches.wrap(Exchange, "follow", follow)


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


def _assume_own_consent(patches: Patches, applies: Callable[[Voter, Any], bool]) -> None:
    def update(original: Original, self: Consents, *args: Any) -> Any:
        during = Patches()
        during.wrap(
            Voter,
            "consent",
            lambda ask, voter, state, one, ms: ask(voter, state, one, ms) or applies(voter, one),
        )
        try:
            return original(self, *args)
        finally:
            during.undo()

    patches.wrap(Consents, "update", update)


@mutant("the leader's own consent follows the same rules", disk_check="leader vouches")
def own_consent_assumed(patches: Patches) -> None:
    _assume_own_consent(patches, lambda voter, expiry: True)


@mutant("the leader consents at the moment of its proposal", disk_check="voters removed")
def own_consent_kept(patches: Patches) -> None:
    _assume_own_consent(patches, lambda voter, expiry: expiry in voter._consented.items())


@mutant("a node consents only if it has applied the renewal", disk_check="voter lacks renewal")
def consents_without_renewal(patches: Patches) -> None:
    def consent(original: Original, self: Voter, state: Any, expiry: Any, now_ms: int) -> Any:
        ahead = state.copy()
        ahead.applied = expiry[1]
        return original(self, ahead, expiry, now_ms)

    patches.wrap(Voter, "consent", consent)


@mutant("a vouched lease includes the drift", disk_check="asker alone")
def vouches_without_drift(patches: Patches) -> None:
    patches.replace(vouching, "expiry_wait_ms", lambda ttl_ms, drift_ppm: ttl_ms)


@mutant("a vouched lease counts from no earlier than the arrival", disk_check="heartbeat waits")
def vouched_lease_too_short(patches: Patches) -> None:
    patches.wrap(vouching, "request_for", lambda ask, state, handle, ms: ask(state, handle, 2 * ms))


@mutant("a vouched lease counts from no later than the arrival", disk_check="heartbeat waits")
def vouched_lease_too_long(patches: Patches) -> None:
    patches.wrap(vouching, "request_for", lambda ask, state, handle, ms: ask(state, handle, 0))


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


@mutant("the wait after a node's start includes the drift", disk_check="voter restarts")
def restart_forgets_drift(patches: Patches) -> None:
    patches.wrap(
        Voter, "_bound_until_ms", lambda until, self, one: until(self, replace(one, drift_ppm=0))
    )


# ---- rule 6 ----


@mutant("a later renewal lets a node vouch again", disk_check="renewal before expiry")
def consent_is_permanent(patches: Patches) -> None:
    def may_be_expiring(original: Original, self: Voter, handle: Any, index: LogIndex) -> Any:
        return handle in self._consented or original(self, handle, index)

    patches.wrap(Voter, "_may_be_expiring", may_be_expiring)


# ---- reports ----


@mutant("a member repeats `taken` until its commit", disk_check="taken not logged, all restart")
def vouched_taken_forgotten(patches: Patches) -> None:
    patches.wrap(LeaseTracker, "acked", lambda acked, *args, **_: acked(*args))


@mutant("what came with a vouched heartbeat reaches the leader", disk_check="taken not logged")
def vouched_reports_dropped(patches: Patches) -> None:
    patches.replace(KeptReports, "keep", lambda *_: None)
