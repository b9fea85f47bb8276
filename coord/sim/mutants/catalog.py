"""The list of all mutants, and the code that runs one.

A mutant runs seeds until a checker reports a failure. If none does, either the safeguard has no
effect or the checkers have a gap.

One safeguard has no mutant: a new leader collects heartbeats from its peers before it expires
sessions. A member that it would expire too early has already stepped down, and the expiry's
compare-and-set protects one that was renewed. Collecting only spares such a member a new session.
"""

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from coord.sim.aliases import MUTANT_ALIASES
from coord.sim.mutants import core, member, node
from coord.sim.mutants.base import Mutant
from coord.sim.mutants.clocks import CLOCK_MUTANTS
from coord.sim.mutants.clusters import CLUSTER_MUTANTS
from coord.sim.mutants.failsafe import FAILSAFE_MUTANTS
from coord.sim.mutants.host import HOST_MUTANTS
from coord.sim.mutants.minority import MINORITY_MUTANTS
from coord.sim.mutants.raft import RAFT_MUTANTS
from coord.sim.mutants.settings import SETTINGS_MUTANTS
from coord.sim.mutants.wall_clocks import WALL_CLOCK_MUTANTS
from coord.sim.options import Options
from coord.sim.patches import PatchError, Patches
from coord.sim.runner import RunResult, Simulation

RUNS_MAX = 60
"""The number of seeds after which a mutant counts as undetected."""
OUTDATED = re.compile(r"\b(AttributeError|NameError|TypeError): ")
"""A mutant that uses an outdated name or signature crashes. That must not count as detection."""

MEMBERS = ("freeze_member", "isolate_member", "kill_member", "slow_network", "freeze_node")
HANDOVERS = ("operator_moves_a_slot", "operator_drains", "member_reports_unhealthy", "slow_network")
RESTORED = ("restore_from_backup", "operator_moves_a_slot", "isolate_member")

MUTANTS = (
    *HOST_MUTANTS,
    Mutant(
        name="lease-from-ack",
        safeguard="a lease runs from when the heartbeat was sent, not acknowledged",
        change=member.lease_from_ack,
        faults=("slow_network", "isolate_member", "freeze_member"),
        drift_ppm=1_000,
    ),
    Mutant(
        name="lease-from-opening",
        safeguard="only an acknowledged heartbeat starts a lease",
        change=member.lease_from_opening,
        faults=("freeze_member", "kill_member"),
        time_scale=1,
        fault_scale=1.5,
        resumes=True,
    ),
    Mutant(
        name="no-drift-margins",
        safeguard="members stop earlier, and nodes wait longer, than the lease",
        change=member.no_drift_margins,
        faults=MEMBERS,
        drift_ppm=50_000,
    ),
    Mutant(
        name="late-ack-revives",
        safeguard="a late ack does not restore slots that were lost when the lease expired",
        change=member.late_ack_revives,
        faults=MEMBERS,
    ),
    Mutant(
        name="released-term-resumed",
        safeguard="a released term is never resumed",
        change=member.released_term_resumed,
        faults=HANDOVERS,
    ),
    Mutant(
        name="released-before-stopped",
        safeguard="a slot is released only when the work under it has stopped",
        change=member.released_before_stopped,
        faults=HANDOVERS,
    ),
    Mutant(
        name="stale-roles-accepted",
        safeguard="outdated roles are ignored, and a grant that cannot be accepted is released",
        change=member.stale_roles_accepted,
        faults=(*HANDOVERS, "freeze_node", "isolate_node", "isolate_member"),
    ),
    Mutant(
        name="lost-link-is-death",
        safeguard="a witness reports only processes that have exited, never silent ones",
        change=member.lost_link_is_death,
        faults=("freeze_member", "isolate_member"),
    ),
    Mutant(
        name="expiry-unchecked",
        safeguard="an expiry is ignored if the session was renewed after the decision",
        change=core.expiry_unchecked,
        faults=("kill_leader", "isolate_node", "slow_network", "cut_one_path"),
    ),
    Mutant(
        name="grants-unchecked",
        safeguard="a grant is ignored if the slot changed after the decision",
        change=core.grants_unchecked,
        faults=(*HANDOVERS, "isolate_node", "freeze_node", "kill_leader"),
    ),
    Mutant(
        name="release-not-awaited",
        safeguard="an owner that is asked to release a slot keeps it until it confirms",
        change=core.release_not_awaited,
        faults=HANDOVERS,
    ),
    Mutant(
        name="drained-are-eligible",
        safeguard="drained members and zones get no slots",
        change=core.drained_are_eligible,
        faults=("operator_drains", "operator_drains_a_zone", "kill_member"),
    ),
    Mutant(
        name="one-slot-per-entry",
        safeguard="the entry that ends a session reassigns all its slots",
        change=core.one_slot_per_entry,
        faults=("kill_member", "freeze_member"),
    ),
    Mutant(
        name="max-moves-ignored",
        safeguard="rebalancing moves at most max_moves slots at a time",
        change=core.max_moves_ignored,
        faults=("kill_member", "member_leaves"),
    ),
    Mutant(
        name="schedule-runs-twice",
        safeguard="a scheduled operation is started once, by one leader",
        change=core.schedule_runs_twice,
        faults=("operator_schedules_an_operation", "kill_leader", "isolate_node"),
    ),
    Mutant(
        name="terms-reset-on-delete",
        safeguard="deleting a group never lowers the highest term",
        change=core.terms_reset_on_delete,
        faults=("operator_recreates_a_group", "member_leaves"),
    ),
    Mutant(
        name="no-lease-wait-on-restart",
        safeguard="a restarted node waits a full lease for every session",
        change=node.no_lease_wait_on_restart,
        faults=("kill_leader", "cut_power_to_all_nodes", "kill_node"),
    ),
    Mutant(
        name="ack-before-commit",
        safeguard="an ack names the heartbeat that was applied",
        change=node.ack_before_commit,
        faults=("slow_disk", "slow_network", "isolate_node"),
    ),
    Mutant(
        name="no-leader-means-unchanged",
        safeguard="a request that may be in a log times out as OutcomeUnknown",
        change=node.no_leader_means_unchanged,
        faults=(
            "operator_sends_with_timeouts",
            "isolate_node",
            "isolate_node_one_way",
            "kill_leader",
        ),
        nodes=3,
    ),
    Mutant(
        name="retry-forgets-attempt",
        safeguard="the error of a retry covers earlier attempts at the same node",
        change=node.retry_forgets_earlier_attempt,
        faults=(
            "operator_sends_with_timeouts",
            "isolate_node",
            "isolate_node_one_way",
            "kill_leader",
        ),
        nodes=3,
    ),
    Mutant(
        name="reads-at-once",
        safeguard="a linearizable read waits for a barrier",
        change=node.reads_at_once,
        faults=("slow_network", "isolate_node"),
    ),
    Mutant(
        name="lease-clock-counts-stall",
        safeguard="the lease clock skips the time in which its node was stalled",
        change=node.lease_clock_counts_stall,
        faults=("freeze_all_nodes",),
        brief_outages=True,
        single_node=True,
    ),
    Mutant(
        name="lease-from-grant",
        safeguard="a grant does not extend the lease of the new owner's session",
        change=member.lease_from_grant,
        faults=("isolate_member", "operator_moves_a_slot", "kill_member"),
    ),
    Mutant(
        name="unknown-ack-renews",
        safeguard="an ack of an unknown heartbeat is ignored",
        change=member.unknown_ack_renews,
        faults=("slow_network", "isolate_member", "freeze_member", "kill_member"),
        drift_ppm=1_000,
    ),
    Mutant(
        name="sequences-repeat",
        safeguard="no two heartbeats of a session have the same number",
        change=member.sequences_repeat,
        faults=("slow_network", "isolate_member"),
        drift_ppm=1_000,
    ),
    Mutant(
        name="clock-stops-in-suspend",
        safeguard="a member's clock keeps running while its machine is suspended",
        change=member.clock_stops_in_suspend,
        faults=("freeze_member",),
    ),
    Mutant(
        name="witness-ends-any-session",
        safeguard="a witness report ends only the session of the reported process",
        change=member.witness_ends_any_session,
        faults=("kill_member",),
        witnessed=True,
    ),
    Mutant(
        name="lease-changes-mid-session",
        safeguard="a session keeps the lease duration that it was opened with",
        change=node.lease_changes_mid_session,
        faults=("operator_changes_a_group", "freeze_member"),
    ),
    Mutant(
        name="group-deleted-at-once",
        safeguard="a deleted group's name is reusable only after all its sessions have ended",
        change=core.group_deleted_at_once,
        faults=("operator_recreates_a_group", "isolate_member"),
    ),
    Mutant(
        name="removed-at-once",
        safeguard="a removed member keeps its session until it releases or its lease ends",
        change=core.removed_at_once,
        faults=("operator_removes_a_member", "freeze_member"),
    ),
    Mutant(
        name="terms-reused",
        safeguard="a member that regains a slot gets a new term",
        change=core.terms_reused,
        faults=("kill_member", "isolate_member", "member_leaves"),
    ),
    Mutant(
        name="duplicate-member-wins",
        safeguard="a second process with a live member's name is refused",
        change=core.duplicate_member_wins,
        faults=("start_duplicate_member", "freeze_member"),
        time_scale=1,
    ),
    Mutant(
        name="token-ends-old-session",
        safeguard="a resume token alone does not end the previous session",
        change=core.token_ends_old_session,
        faults=("start_duplicate_member", "freeze_member"),
    ),
    Mutant(
        name="handles-reused",
        safeguard="a session handle is never reused",
        change=core.handles_reused,
        faults=MEMBERS,
    ),
    Mutant(
        name="requests-run-twice",
        safeguard="a repeated request is applied once",
        change=core.requests_run_twice,
        faults=("kill_leader", "slow_network", *HANDOVERS),
    ),
    Mutant(
        name="apply-reads-a-clock",
        safeguard="equal logs give equal states",
        change=core.apply_reads_a_clock,
        faults=MEMBERS,
    ),
    Mutant(
        name="no-lease-wait-on-snapshot",
        safeguard="a node that installs a snapshot waits a full lease for every session",
        change=node.no_lease_wait_on_snapshot,
        faults=("isolate_node", "freeze_node", "kill_leader"),
        short_log=True,
    ),
    Mutant(
        name="stale-receive-time",
        safeguard="a lease is timed from the arrival of the entry, not an earlier clock reading",
        change=node.stale_receive_time,
        faults=("kill_leader", "isolate_member"),
        time_scale=0.5,
        drift_ppm=1_000,
    ),
    Mutant(
        name="sent-before-synced",
        safeguard="a step is synced to disk before its messages are sent",
        change=node.sent_before_synced,
        faults=("cut_power_to_all_nodes",),
    ),
    Mutant(
        name="whole-batch-acked",
        safeguard="only heartbeats of live sessions are acknowledged",
        change=node.whole_batch_acked,
        faults=("operator_removes_a_member", "isolate_member", "demotion_hangs"),
    ),
    Mutant(
        name="unknown-is-closed",
        safeguard="a node that does not know a session asks the leader",
        change=node.unknown_is_closed,
        faults=("kill_node", "cut_power"),
        brief_outages=True,
    ),
    Mutant(
        name="restored-at-once",
        safeguard="a restored cluster grants nothing until the lost cluster's leases have expired",
        change=core.restored_at_once,
        faults=RESTORED,
    ),
    Mutant(
        name="restored-terms-recur",
        safeguard="a restored cluster's terms are above all terms of the lost cluster",
        change=core.restored_terms_recur,
        faults=RESTORED,
    ),
    Mutant(
        name="lost-cluster-joins",
        safeguard="a restored cluster rejects the lost cluster's data directories",
        change=core.lost_cluster_joins,
        faults=RESTORED,
    ),
    *CLUSTER_MUTANTS,
    *RAFT_MUTANTS,
    *SETTINGS_MUTANTS,
    *FAILSAFE_MUTANTS,
    *CLOCK_MUTANTS,
    *WALL_CLOCK_MUTANTS,
    *MINORITY_MUTANTS,
)


@contextmanager
def apply_mutant(mutant: Mutant) -> Iterator[None]:
    patches = Patches()
    try:
        mutant.change(patches)
        yield
    finally:
        patches.undo()


@dataclass(frozen=True, slots=True)
class MutantResult:
    mutant: Mutant
    runs: int
    result: RunResult | None
    """The run that detected it; None if it survived."""
    baseline: RunResult | None = None
    """The same run without the mutation."""

    @property
    def description(self) -> str:
        if self.baseline is not None and self.baseline.failed:
            first = (self.baseline.violations or self.baseline.liveness_failures)[0]
            return f"ALSO FAILS WITHOUT THE MUTATION: {first}"
        if self.result is None:
            return f"NOT DETECTED in {self.runs} runs"
        return (self.result.violations or self.result.liveness_failures)[0]


def run_mutant(
    mutant: Mutant, seeds: Collection[str], draw: Callable[[str], Options] | None = None
) -> MutantResult:
    """`draw` replaces the options that are adjusted to the mutant."""
    for count, seed in enumerate(seeds, 1):
        options = (draw or mutant.options)(seed)
        with apply_mutant(mutant):
            result = Simulation(seed, options).run()
        for violation in result.violations:
            if OUTDATED.search(violation):
                raise PatchError(f"mutant {mutant.name} does not fit the code: {violation}")
        if result.failed:
            # The failure counts only if the same run passes without the mutation.
            early = result.violations and result.virtual_s <= options.duration_s
            until_s = result.virtual_s if early else None
            baseline = Simulation(seed, options).run(until_s)
            return MutantResult(mutant, count, None if baseline.failed else result, baseline)
    return MutantResult(mutant, len(seeds), None)


def select_mutants(names: Collection[str]) -> list[Mutant]:
    """The named mutants, or all if `names` is empty. Raises KeyError for an unknown name."""
    by_name = {mutant.name: mutant for mutant in MUTANTS}
    return [by_name[MUTANT_ALIASES.get(name, name)] for name in names] or list(MUTANTS)
