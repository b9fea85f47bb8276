"""Patches that disable safeguards of a member: its lease, its terms and its witness."""

import itertools
from dataclasses import replace
from typing import Any

from coord.client.lease import tracker
from coord.client.lease.tracker import LeaseTracker
from coord.core import leases
from coord.interfaces import MemberMs
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.witness import SimReporter
from tools.sim.env.clock import MS, SECOND, MachineClock
from tools.sim.mutants.base import HANDOVERS, MEMBERS, mutant
from tools.sim.patches import Original, Patches


@mutant(
    "a lease runs from when the heartbeat was sent, not acknowledged",
    faults=("slow_network", "isolate_member", "freeze_member"),
    drift_ppm=1_000,
)
def lease_from_ack(patches: Patches) -> None:
    def acked(
        original: Original,
        self: LeaseTracker,
        now: MemberMs,
        session: bytes,
        sequence: int,
        **how: bool,
    ) -> Any:
        sent = self._sent.get(sequence)
        if sent is not None:
            self._sent[sequence] = replace(sent, at_ms=now)
        return original(self, now, session, sequence, **how)

    patches.wrap(LeaseTracker, "acked", acked)


@mutant(
    "only an acknowledged heartbeat starts a lease",
    faults=("freeze_member", "kill_member"),
    time_scale=1,
    fault_scale=1.5,
    resumes=True,
)
def lease_from_opening(patches: Patches) -> None:
    def opened(
        original: Original, self: LeaseTracker, now: MemberMs, session: bytes, **kwargs: int
    ) -> Any:
        actions = original(self, now, session, **kwargs)
        if self.session == session and self._deadline is None:
            self._deadline = now + kwargs["lease_ms"]
            self.authority = replace(self.authority, until_ms=self._deadline)
        return actions

    patches.wrap(LeaseTracker, "opened", opened)


@mutant(
    "members stop earlier, and nodes wait longer, than the lease", faults=MEMBERS, drift_ppm=50_000
)
def no_drift_margins(patches: Patches) -> None:
    patches.replace(tracker, "holder_deadline_ms", lambda sent_ms, ttl_ms, _: sent_ms + ttl_ms)
    patches.replace(leases, "expiry_wait_ms", lambda ttl_ms, _: ttl_ms)


@mutant("a late ack does not restore slots that were lost when the lease expired", faults=MEMBERS)
def late_ack_revives(patches: Patches) -> None:
    def settle(original: Original, self: LeaseTracker, now: MemberMs) -> Any:
        real, self.authority = self.authority, replace(self.authority, until_ms=now + 1)
        actions = original(self, now)
        self.authority = replace(self.authority, until_ms=real.until_ms)
        return actions

    patches.wrap(LeaseTracker, "_expire", settle)


@mutant("a released term is never resumed", faults=HANDOVERS)
def released_term_resumed(patches: Patches) -> None:
    def roles(original: Original, self: LeaseTracker, *args: Any) -> Any:
        self._given_up.clear()
        return original(self, *args)

    patches.wrap(LeaseTracker, "roles", roles)


@mutant("a slot is released only when the work under it has stopped", faults=HANDOVERS)
def released_before_stopped(patches: Patches) -> None:
    def release_requested(
        original: Original,
        self: LeaseTracker,
        now: MemberMs,
        session: bytes,
        slot: int,
        term: int,
        *rest: Any,
    ) -> Any:
        if session == self.session and self.authority.terms.get(slot) == term:
            return self._release(slot, term)
        return original(self, now, session, slot, term, *rest)

    patches.wrap(LeaseTracker, "release_requested", release_requested)


@mutant(
    "outdated roles are ignored, and a grant that cannot be accepted is released",
    faults=(*HANDOVERS, "freeze_node", "isolate_node", "isolate_member"),
)
def stale_roles_accepted(patches: Patches) -> None:
    """The member also hides the term that this makes it give up, or the nodes would move on."""
    patches.replace(LeaseTracker, "_refuse", lambda *_: [])
    patches.replace(LeaseTracker, "why_waiting", lambda _: "")

    def roles(original: Original, self: LeaseTracker, *args: Any) -> Any:
        self._index = -1
        return original(self, *args)

    patches.wrap(LeaseTracker, "roles", roles)


@mutant(
    "a witness reports only processes that have exited, never silent ones",
    faults=("freeze_member", "isolate_member"),
)
def lost_link_is_death(patches: Patches) -> None:
    """The witness reports a frozen process as dead."""

    def lost(original: Original, self: SimMember, **kwargs: bool) -> None:
        original(self, **kwargs)
        if self._loop.witness_id:
            self.reporter.ended(self._loop.witness_id)

    patches.wrap(SimMember, "freeze", lost)


@mutant(
    "a grant does not extend the lease of the new owner's session",
    faults=("isolate_member", "operator_moves_a_slot", "kill_member"),
)
def lease_from_grant(patches: Patches) -> None:
    """The member restarts its lease when it learns of a grant."""

    def roles(original: Original, self: LeaseTracker, now: MemberMs, *args: Any) -> Any:
        if args[0] == self.session and args[2]:
            self._deadline = max(self._deadline or MemberMs(0), now + self.lease_ms)
            self.authority = replace(self.authority, until_ms=self._deadline)
        return original(self, now, *args)

    patches.wrap(LeaseTracker, "roles", roles)


@mutant("an ack of an unknown heartbeat is ignored", disk_check="second acknowledgement")
def unknown_ack_renews(patches: Patches) -> None:
    """An ack of an unknown heartbeat renews the lease from its arrival."""

    def acked(
        original: Original,
        self: LeaseTracker,
        now: MemberMs,
        session: bytes,
        sequence: int,
        **how: bool,
    ) -> Any:
        if session == self.session and sequence not in self._sent and self._deadline:
            self._deadline = max(self._deadline, now + self.lease_ms)
            self.authority = replace(self.authority, until_ms=self._deadline)
        return original(self, now, session, sequence, **how)

    patches.wrap(LeaseTracker, "acked", acked)


@mutant(
    "no two heartbeats of a session have the same number",
    faults=("slow_network", "isolate_member"),
    drift_ppm=1_000,
)
def sequences_repeat(patches: Patches) -> None:
    def send_heartbeat(original: Original, self: LeaseTracker, *args: Any, **kwargs: Any) -> Any:
        self._sequences = itertools.count(1)
        return original(self, *args, **kwargs)

    patches.wrap(LeaseTracker, "_send_heartbeat", send_heartbeat)


@mutant("a member's clock keeps running while its machine is suspended", faults=("freeze_member",))
def clock_stops_in_suspend(patches: Patches) -> None:
    """A member's clock stops while its machine is suspended."""
    patches.replace(MachineClock, "member_ms", lambda self: self.steady_ns()[1] // (1000 * MS))


@mutant(
    "a witness report ends only the session of the reported process",
    faults=("kill_member",),
    witnessed=True,
)
def witness_ends_any_session(patches: Patches) -> None:
    """A witness report, possibly late, ends the member's current session, whichever it is."""

    def send(original: Original, self: SimReporter, _: str) -> None:
        sessions = [
            session
            for node in self._nodes
            if node.alive
            and (session := node.replica.state.session_of(self._group, self._member)) is not None
        ]
        original(self, sessions[0].witness if sessions else "")

    def ended(original: Original, self: SimReporter, process: str) -> None:
        original(self, process)
        self._world.after(5 * SECOND, lambda: self._send(process))

    patches.wrap(SimReporter, "_send", send)
    patches.wrap(SimReporter, "ended", ended)
