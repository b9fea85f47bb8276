"""Proof that the checkers would notice: each safeguard is taken out once, and must be missed.

A mutant runs seeds until a checker finds something, and then puts everything back. One that is
never found is either a safeguard that does nothing or a checker that looks away.

Not among them: that a new leader asks the others for heartbeats before it judges. Whoever it would
judge too early has stopped believing by then, and the expiry's compare-and-set saves whoever was
renewed after all; asking only spares such a member a new session.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from coord.sim.mutants import core, member, node
from coord.sim.mutants.base import Mutant
from coord.sim.mutants.host import HOST_MUTANTS
from coord.sim.mutants.raft import RAFT_MUTANTS
from coord.sim.mutants.settings import SETTINGS_MUTANTS
from coord.sim.patches import Patches
from coord.sim.runner import Result, Simulation

RUNS_MAX = 60
"""Seeds until a mutant counts as survivor."""

MEMBERS = ("freeze_member", "isolate_member", "kill_member", "slow_network", "freeze_node")
HANDOVERS = ("operator_moves_a_slot", "operator_drains", "member_reports_unhealthy", "slow_network")
RESTORED = ("restore_from_backup", "operator_moves_a_slot", "isolate_member")

MUTANTS = (
    *HOST_MUTANTS,
    Mutant(
        name="lease-from-ack",
        safeguard="a lease runs from when the heartbeat was SENT",
        change=member.from_ack,
        faults=("slow_network", "isolate_member", "freeze_member"),
        drift_ppm=1_000,
    ),
    Mutant(
        name="lease-from-opening",
        safeguard="only an acknowledged heartbeat starts a lease",
        change=member.from_opening,
        faults=("freeze_member", "kill_member"),
        time_scale=1,
        fault_scale=1.5,
        resumes=True,
    ),
    Mutant(
        name="no-drift-margins",
        safeguard="members stop earlier, and nodes wait longer, than the lease",
        change=member.no_margins,
        faults=MEMBERS,
        drift_ppm=50_000,
    ),
    Mutant(
        name="late-ack-revives",
        safeguard="what was held when the lease ran out is lost, even if an ack comes late",
        change=member.late_ack_revives,
        faults=MEMBERS,
    ),
    Mutant(
        name="released-taken-up-again",
        safeguard="a term that was given up is never taken up again",
        change=member.taken_up_again,
        faults=HANDOVERS,
    ),
    Mutant(
        name="released-before-stopped",
        safeguard="a slot is released only when the work under it has stopped",
        change=member.released_before_stopped,
        faults=HANDOVERS,
    ),
    Mutant(
        name="old-roles-believed",
        safeguard="roles of an older index than the newest are ignored",
        change=member.old_news,
        faults=(*HANDOVERS, "freeze_node", "isolate_node", "isolate_member"),
    ),
    Mutant(
        name="lost-link-is-death",
        safeguard="a witness reports processes that have ended, never those that are not heard",
        change=member.lost_link_is_death,
        faults=("freeze_member", "isolate_member"),
    ),
    Mutant(
        name="expiry-unchecked",
        safeguard="an expiry does nothing if the session was renewed since it was judged",
        change=core.expiry_unchecked,
        faults=("kill_leader", "isolate_node", "slow_network", "cut_one_path"),
    ),
    Mutant(
        name="grants-unchecked",
        safeguard="a grant does nothing if the slot is not as it was judged",
        change=core.grants_unchecked,
        faults=(*HANDOVERS, "isolate_node", "freeze_node", "kill_leader"),
    ),
    Mutant(
        name="asking-is-enough",
        safeguard="an owner that is asked to release a slot keeps it until it has",
        change=core.asking_is_enough,
        faults=HANDOVERS,
    ),
    Mutant(
        name="drained-are-eligible",
        safeguard="nothing goes to drained members, nor to drained zones",
        change=core.drained_are_eligible,
        faults=("operator_drains", "operator_drains_a_zone", "kill_member"),
    ),
    Mutant(
        name="one-slot-an-entry",
        safeguard="the entry that ends a member gives all its slots to the survivors",
        change=core.one_slot_an_entry,
        faults=("kill_member", "freeze_member"),
    ),
    Mutant(
        name="all-moves-at-once",
        safeguard="live members are asked for no more slots at a time than the group allows",
        change=core.all_at_once,
        faults=("kill_member", "member_leaves"),
    ),
    Mutant(
        name="begun-by-everybody",
        safeguard="what is due is begun by one leader, once",
        change=core.begun_by_everybody,
        faults=("operator_schedules_an_operation", "kill_leader", "isolate_node"),
    ),
    Mutant(
        name="terms-begin-anew",
        safeguard="deleting a group never lowers the highest term",
        change=core.terms_begin_anew,
        faults=("operator_recreates_a_group", "member_leaves"),
    ),
    Mutant(
        name="no-patience-after-restart",
        safeguard="a node that restarts lets every lease count anew",
        change=node.no_patience_after_restart,
        faults=("kill_leader", "cut_power_to_all_nodes", "kill_node"),
    ),
    Mutant(
        name="ack-of-what-waits",
        safeguard="an ack names the heartbeat that was applied",
        change=node.ack_of_what_waits,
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
        name="lease-clock-catches-up",
        safeguard="a lease clock drops the time in which its node stood still",
        change=node.catches_up,
        faults=("freeze_all_nodes",),
        brief_outages=True,
        single_node=True,
    ),
    Mutant(
        name="lease-from-grant",
        safeguard="a new owner's lease is its session's, whenever it hears of the slot",
        change=member.from_grant,
        faults=("isolate_member", "operator_moves_a_slot", "kill_member"),
    ),
    Mutant(
        name="forgotten-beats-count",
        safeguard="an ack of a heartbeat that is not remembered counts for nothing",
        change=member.forgotten_beats_count,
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
        name="sleeps-with-its-machine",
        safeguard="a member's clock goes on while its machine is suspended",
        change=member.sleeps_with_its_machine,
        faults=("freeze_member",),
    ),
    Mutant(
        name="any-process-will-do",
        safeguard="what a witness reports ends the session of that very process",
        change=member.any_process_will_do,
        faults=("kill_member",),
        witnessed=True,
    ),
    Mutant(
        name="lease-changes-midlife",
        safeguard="a session keeps the lease that it began with",
        change=node.lease_changes_midlife,
        faults=("operator_changes_a_group", "freeze_member"),
    ),
    Mutant(
        name="name-is-free-at-once",
        safeguard="a group's name is free when the last of its sessions has ended",
        change=core.name_is_free_at_once,
        faults=("operator_recreates_a_group", "isolate_member"),
    ),
    Mutant(
        name="removed-at-once",
        safeguard="a member that is removed keeps its session until it has let go, or its lease ends",
        change=core.removed_at_once,
        faults=("operator_removes_a_member", "freeze_member"),
    ),
    Mutant(
        name="terms-come-back",
        safeguard="whoever gets a slot back gets it under a new term",
        change=core.terms_come_back,
        faults=("kill_member", "isolate_member", "member_leaves"),
    ),
    Mutant(
        name="second-one-wins",
        safeguard="a second process with a live member's name is refused",
        change=core.second_one_wins,
        faults=("start_duplicate_member", "freeze_member"),
        time_scale=1,
    ),
    Mutant(
        name="token-ends-the-old",
        safeguard="a resume token ends nothing by itself",
        change=core.token_ends_the_old,
        faults=("start_duplicate_member", "freeze_member"),
    ),
    Mutant(
        name="handles-come-again",
        safeguard="a session's short name is never given to another one",
        change=core.handles_come_again,
        faults=MEMBERS,
    ),
    Mutant(
        name="requests-run-twice",
        safeguard="a request that is repeated has one effect",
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
        name="old-after-a-snapshot",
        safeguard="a node that was sent a snapshot lets every lease count anew",
        change=node.old_after_a_snapshot,
        faults=("isolate_node", "freeze_node", "kill_leader"),
        short_log=True,
    ),
    Mutant(
        name="held-since-the-last-look",
        safeguard="a node waits from when the heartbeat was there, not from an earlier look",
        change=node.held_since_the_last_look,
        faults=("kill_leader", "isolate_member"),
        time_scale=0.5,
        drift_ppm=1_000,
    ),
    Mutant(
        name="told-before-synced",
        safeguard="a step is on the disk before anybody hears of it",
        change=node.told_before_synced,
        faults=("cut_power_to_all_nodes",),
    ),
    Mutant(
        name="whole-batch-acked",
        safeguard="only heartbeats that found their session alive are acknowledged",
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
        safeguard="a restored cluster grants nothing until the lost one's leases have run out",
        change=core.restored_at_once,
        faults=RESTORED,
    ),
    Mutant(
        name="restored-terms-recur",
        safeguard="a restored cluster's terms are above all that the lost one had",
        change=core.restored_terms_recur,
        faults=RESTORED,
    ),
    Mutant(
        name="lost-cluster-joins",
        safeguard="a restored cluster refuses the lost one's directories",
        change=core.lost_cluster_joins,
        faults=RESTORED,
    ),
    *RAFT_MUTANTS,
    *SETTINGS_MUTANTS,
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
    result: Result | None
    """The run that showed it; None: it survived."""
    baseline: Result | None = None
    """The same run with the safeguard in its place."""

    @property
    def violation(self) -> str:
        if self.baseline is not None and self.baseline.failed:
            first = (self.baseline.violations or self.baseline.liveness_failures)[0]
            return f"FOUND WITH THE SAFEGUARD, TOO: {first}"
        if self.result is None:
            return f"NOT FOUND in {self.runs} runs"
        return (self.result.violations or self.result.liveness_failures)[0]


def run_mutant(mutant: Mutant, seeds: Collection[str]) -> MutantResult:
    for count, seed in enumerate(seeds, 1):
        options = mutant.options(seed)
        with apply_mutant(mutant):
            result = Simulation(seed, options).run()
        if result.failed:
            # Proof only if nothing is found there with the safeguard in its place.
            until_s = result.virtual_s if result.violations else None
            baseline = Simulation(seed, options).run(until_s)
            return MutantResult(mutant, count, None if baseline.failed else result, baseline)
    return MutantResult(mutant, len(seeds), None)


def select_mutants(names: Collection[str]) -> list[Mutant]:
    """Raises KeyError for one that does not exist."""
    by_name = {mutant.name: mutant for mutant in MUTANTS}
    return [by_name[name] for name in names] or list(MUTANTS)
