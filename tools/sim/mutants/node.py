"""Patches that disable safeguards of a node: lease timing, acknowledgements and replies."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from coord.core import leases
from coord.core.events import GroupChanged
from coord.core.ids import MonoMs
from coord.core.leases import LeaseClock
from coord.core.vouching import Consents
from coord.engine.raft.stepper import Stepper
from coord.errors import CoordError
from coord.node.heartbeats import HeartbeatBuffer
from coord.node.leader_link import LeaderLink
from coord.node.pending import PendingRequests, no_majority
from coord.node.replica import Replica
from coord.node.waiters import Waiters
from tools.sim.mutants.base import mutant
from tools.sim.mutants.vouching import ignore_change
from tools.sim.patches import Original, Patches

FIRST_MS = 50
"""A lease clock begins at 0 when its node starts."""


# ---- lease timing ----


@mutant(
    "a restarted node waits a full lease for every session",
    faults=("kill_leader", "cut_power_to_all_nodes", "kill_node"),
)
def no_lease_wait_on_restart(patches: Patches) -> None:
    """Sessions loaded from disk count as last renewed long ago. The wait before a node's first
    consent would hide that."""
    ignore_change(patches, at_start=True)

    def long_ago(held_ms: int) -> int:
        return -(1 << 40) if held_ms < FIRST_MS else held_ms

    def opened(original: Original, self: LeaseClock, *args: Any) -> None:
        handle, index, held_ms, ttl_ms, drift_ppm = args
        original(self, handle, index, long_ago(held_ms), ttl_ms, drift_ppm)

    def renewed(original: Original, self: LeaseClock, *args: Any) -> None:
        handles, index, held_ms = args
        original(self, handles, index, long_ago(held_ms))

    patches.wrap(LeaseClock, "opened", opened)
    patches.wrap(LeaseClock, "renewed", renewed)


@mutant(
    "a node that installs a snapshot waits a full lease for every session",
    faults=("isolate_node", "freeze_node", "kill_leader"),
    short_log=True,
)
def no_lease_wait_on_snapshot(patches: Patches) -> None:
    """Sessions in an installed snapshot count as last renewed long ago."""

    def load(original: Original, self: Replica, image: Any) -> None:
        original(self, image)
        if self.leases.now_ms > FIRST_MS:
            for handle, session in self.state.sessions.items():
                index, _ = self.state.renewed[handle]
                self.leases.opened(
                    handle, index, MonoMs(-(1 << 40)), session.ttl_ms, session.drift_ppm
                )

    patches.wrap(Replica, "_load", load)


@mutant(
    "a lease is timed from the arrival of the entry, not an earlier clock reading",
    faults=("kill_leader", "isolate_member"),
    time_scale=0.5,
    drift_ppm=1_000,
)
def stale_receive_time(patches: Patches) -> None:
    """An entry is timed from the node's previous clock reading, not from its arrival. An expiry
    needs no consent, whose round trip could hide the difference."""
    patches.replace(Consents, "update", lambda self, state, due, now_ms: (list(due), []))

    def step(original: Original, self: Replica) -> Any:
        before_ms = self.leases.now_ms
        ready = original(self)
        for index, raft_term in ready.appended:
            self._appended[index] = (raft_term, before_ms)
        return ready

    patches.wrap(Replica, "step", step)


@mutant(
    "the lease clock skips the time in which its node was stalled",
    faults=("freeze_all_nodes",),
    brief_outages=True,
    single_node=True,
)
def lease_clock_counts_stall(patches: Patches) -> None:
    patches.replace(leases, "stall_step_ms", lambda _: 1 << 60)


@mutant(
    "a session keeps the lease duration that it was opened with",
    faults=("operator_changes_a_group", "freeze_member"),
)
def lease_changes_mid_session(patches: Patches) -> None:
    """Nodes apply a group's new lease duration to existing sessions."""

    def applied(original: Original, self: Replica, entry: Any) -> Any:
        events = original(self, entry)
        for event in events:
            group = self.state.groups.get(event.group) if isinstance(event, GroupChanged) else None
            for session in self.state.sessions.values():
                if group is not None and session.group == group.name:
                    held_ms = self.leases.now_ms - self.leases.silent_ms(session.handle)
                    index, _ = self.state.renewed[session.handle]
                    self.leases.ended(session.handle)
                    self.leases.opened(
                        session.handle, index, MonoMs(held_ms), group.spec.lease_ms, 10_000
                    )
        return events

    patches.wrap(Replica, "_apply", applied)


# ---- acknowledgements and replies ----


def _record_heartbeats(patches: Patches) -> dict[int, int]:
    """The newest sequence number that any node has received, by handle."""
    newest: dict[int, int] = {}

    def add(original: Original, self: HeartbeatBuffer, *args: Any) -> None:
        newest[args[0]] = args[1]
        original(self, *args)

    patches.wrap(HeartbeatBuffer, "add", add)
    return newest


@mutant(
    "an ack names the heartbeat that was applied",
    faults=("slow_disk", "slow_network", "isolate_node"),
)
def ack_before_commit(patches: Patches) -> None:
    """Acknowledges the newest heartbeat received, not the one that was applied."""
    newest = _record_heartbeats(patches)

    def acknowledge(original: Original, self: Waiters, state: Any, renewed: Any) -> None:
        sequences = tuple(
            newest.get(handle, sequence)
            for handle, sequence in zip(renewed.handles, renewed.sequences, strict=True)
        )
        original(self, state, replace(renewed, sequences=sequences))

    patches.wrap(Waiters, "_acknowledge", acknowledge)


@mutant(
    "only heartbeats of live sessions are acknowledged",
    faults=("operator_removes_a_member", "isolate_member", "demotion_hangs"),
)
def whole_batch_acked(patches: Patches) -> None:
    """Acknowledges every heartbeat in an entry, even if its session had ended."""
    newest = _record_heartbeats(patches)

    def acknowledge(original: Original, self: Waiters, state: Any, renewed: Any) -> None:
        late = tuple(newest.get(handle, 0) for handle in renewed.not_renewed)
        handles, sequences = renewed.handles + renewed.not_renewed, renewed.sequences + late
        original(
            self, state, replace(renewed, handles=handles, sequences=sequences, not_renewed=())
        )

    patches.wrap(Waiters, "_acknowledge", acknowledge)


@mutant("a node that does not know a session asks the leader", disk_check="asker lacks session")
def unknown_is_closed(patches: Patches) -> None:
    """A node reports a session that it does not know as closed, without asking the leader."""

    def heartbeat(original: Original, self: Replica, session: Any, *args: Any) -> None:
        if session in self.state.handles:
            original(self, session, *args)
        else:
            self.link.unknown_sessions.append(session)

    patches.wrap(Replica, "heartbeat", heartbeat)


@mutant("a step is synced to disk before its messages are sent", faults=("cut_power_to_all_nodes",))
def sent_before_synced(patches: Patches) -> None:
    """The sync is deferred until the next step."""

    def step(original: Original, self: Stepper, **options: bool) -> Any:
        if self._must_sync:
            self.sync()
        ready = original(self, **options)
        ready.must_sync = False
        return ready

    patches.wrap(Stepper, "step", step)


@mutant(
    "a request that may be in a log times out as OutcomeUnknown",
    faults=("operator_sends_with_timeouts", "isolate_node", "isolate_node_one_way", "kill_leader"),
    nodes=3,
)
def no_leader_means_unchanged(patches: Patches) -> None:
    """A timeout claims that nothing was changed whenever the node knows no leader."""

    def give_up(
        original: Callable[..., CoordError], self: LeaderLink, request_id: str
    ) -> CoordError:
        error = original(self, request_id)
        return error if self.leader_name else no_majority(self._name)

    patches.wrap(LeaderLink, "give_up", give_up)


@mutant(
    "the error of a retry covers earlier attempts at the same node",
    faults=("operator_sends_with_timeouts", "isolate_node", "isolate_node_one_way", "kill_leader"),
    nodes=3,
)
def retry_forgets_attempt(patches: Patches) -> None:
    patches.replace(PendingRequests, "_abandon", PendingRequests.forget)
