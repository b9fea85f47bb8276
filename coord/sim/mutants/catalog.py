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

from coord.sim.mutants import core as mutations
from coord.sim.mutants import member as member_mutations
from coord.sim.mutants import node as node_mutations
from coord.sim.mutants.base import Mutant
from coord.sim.mutants.host import HOSTS
from coord.sim.mutants.patches import Patches
from coord.sim.mutants.raft import RAFT
from coord.sim.mutants.settings import SETTINGS
from coord.sim.runner import Result, Simulation

RUNS_MAX = 60
"""Seeds until a mutant counts as survivor."""

MEMBERS = ("freeze_member", "isolate_member", "kill_member", "slow_network", "freeze_node")
HANDOVERS = ("operator_moves_a_slot", "operator_drains", "member_falls_ill", "slow_network")
RESTORED = ("all_is_lost_but_a_backup", "operator_moves_a_slot", "isolate_member")

MUTANTS = (
    *HOSTS,
    Mutant(
        name="lease-from-ack",
        without="a lease runs from when the heartbeat was SENT",
        change=member_mutations.from_ack,
        faults=("slow_network", "isolate_member", "freeze_member"),
        drift_ppm=1_000,
    ),
    Mutant(
        name="lease-from-opening",
        without="only an acknowledged heartbeat starts a lease",
        change=member_mutations.from_opening,
        faults=("freeze_member", "kill_member"),
        pace=1,
        lasting=1.5,
        resumes=True,
    ),
    Mutant(
        name="no-drift-margins",
        without="members stop earlier, and nodes wait longer, than the lease",
        change=member_mutations.no_margins,
        faults=MEMBERS,
        drift_ppm=50_000,
    ),
    Mutant(
        name="late-ack-revives",
        without="what was held when the lease ran out is lost, even if an ack comes late",
        change=member_mutations.late_ack_revives,
        faults=MEMBERS,
    ),
    Mutant(
        name="released-taken-up-again",
        without="a term that was given up is never taken up again",
        change=member_mutations.taken_up_again,
        faults=HANDOVERS,
    ),
    Mutant(
        name="released-before-stopped",
        without="a slot is released only when the work under it has stopped",
        change=member_mutations.released_before_stopped,
        faults=HANDOVERS,
    ),
    Mutant(
        name="old-roles-believed",
        without="roles of an older index than the newest are ignored",
        change=member_mutations.old_news,
        faults=(*HANDOVERS, "freeze_node", "isolate_node", "isolate_member"),
    ),
    Mutant(
        name="lost-link-is-death",
        without="a witness reports processes that have ended, never those that are not heard",
        change=member_mutations.lost_link_is_death,
        faults=("freeze_member", "isolate_member"),
    ),
    Mutant(
        name="expiry-unchecked",
        without="an expiry does nothing if the session was renewed since it was judged",
        change=mutations.expiry_unchecked,
        faults=("kill_leader", "isolate_node", "slow_network", "cut_one_path"),
    ),
    Mutant(
        name="grants-unchecked",
        without="a grant does nothing if the slot is not as it was judged",
        change=mutations.grants_unchecked,
        faults=(*HANDOVERS, "isolate_node", "freeze_node", "kill_leader"),
    ),
    Mutant(
        name="asking-is-enough",
        without="an owner that is asked to release a slot keeps it until it has",
        change=mutations.asking_is_enough,
        faults=HANDOVERS,
    ),
    Mutant(
        name="drained-are-eligible",
        without="nothing goes to drained members, nor to drained zones",
        change=mutations.drained_are_eligible,
        faults=("operator_drains", "operator_drains_a_zone", "kill_member"),
    ),
    Mutant(
        name="one-slot-an-entry",
        without="the entry that ends a member gives all its slots to the survivors",
        change=mutations.one_slot_an_entry,
        faults=("kill_member", "freeze_member"),
    ),
    Mutant(
        name="all-moves-at-once",
        without="live members are asked for no more slots at a time than the group allows",
        change=mutations.all_at_once,
        faults=("kill_member", "member_leaves"),
    ),
    Mutant(
        name="begun-by-everybody",
        without="what is due is begun by one leader, once",
        change=mutations.begun_by_everybody,
        faults=("operator_makes_an_appointment", "kill_leader", "isolate_node"),
    ),
    Mutant(
        name="terms-begin-anew",
        without="deleting a group never lowers the highest term",
        change=mutations.terms_begin_anew,
        faults=("operator_makes_a_group_anew", "member_leaves"),
    ),
    Mutant(
        name="no-patience-after-restart",
        without="a node that restarts lets every lease count anew",
        change=node_mutations.no_patience_after_restart,
        faults=("kill_leader", "cut_power_everywhere", "kill_node"),
    ),
    Mutant(
        name="ack-of-what-waits",
        without="an ack names the heartbeat that was applied",
        change=node_mutations.ack_of_what_waits,
        faults=("slow_disk", "slow_network", "isolate_node"),
    ),
    Mutant(
        name="no-leader-means-unchanged",
        without="a request that may be in a log times out as OutcomeUnknown",
        change=node_mutations.no_leader_means_unchanged,
        faults=("operator_sends_with_timeouts", "isolate_node", "deafen_node", "kill_leader"),
        nodes=3,
    ),
    Mutant(
        name="retry-forgets-attempt",
        without="the error of a retry covers earlier attempts at the same node",
        change=node_mutations.retry_forgets_earlier_attempt,
        faults=("operator_sends_with_timeouts", "isolate_node", "deafen_node", "kill_leader"),
        nodes=3,
    ),
    Mutant(
        name="reads-at-once",
        without="a linearizable read waits for a barrier",
        change=node_mutations.reads_at_once,
        faults=("slow_network", "isolate_node"),
    ),
    Mutant(
        name="lease-clock-catches-up",
        without="a lease clock drops the time in which its node stood still",
        change=node_mutations.catches_up,
        faults=("everything_stands_still",),
        gently=True,
        alone=True,
    ),
    Mutant(
        name="lease-from-grant",
        without="a new owner's lease is its session's, whenever it hears of the slot",
        change=member_mutations.from_grant,
        faults=("isolate_member", "operator_moves_a_slot", "kill_member"),
    ),
    Mutant(
        name="forgotten-beats-count",
        without="an ack of a heartbeat that is not remembered counts for nothing",
        change=member_mutations.forgotten_beats_count,
        faults=("slow_network", "isolate_member", "freeze_member", "kill_member"),
        drift_ppm=1_000,
    ),
    Mutant(
        name="sequences-repeat",
        without="no two heartbeats of a session have the same number",
        change=member_mutations.sequences_repeat,
        faults=("slow_network", "isolate_member"),
        drift_ppm=1_000,
    ),
    Mutant(
        name="sleeps-with-its-machine",
        without="a member's clock goes on while its machine is suspended",
        change=member_mutations.sleeps_with_its_machine,
        faults=("freeze_member",),
    ),
    Mutant(
        name="any-process-will-do",
        without="what a witness reports ends the session of that very process",
        change=member_mutations.any_process_will_do,
        faults=("kill_member",),
        witnessed=True,
    ),
    Mutant(
        name="lease-changes-midlife",
        without="a session keeps the lease that it began with",
        change=node_mutations.lease_changes_midlife,
        faults=("operator_changes_a_group", "freeze_member"),
    ),
    Mutant(
        name="name-is-free-at-once",
        without="a group's name is free when the last of its sessions has ended",
        change=mutations.name_is_free_at_once,
        faults=("operator_makes_a_group_anew", "isolate_member"),
    ),
    Mutant(
        name="removed-at-once",
        without="a member that is removed keeps its session until it has let go, or its lease ends",
        change=mutations.removed_at_once,
        faults=("operator_removes_a_member", "freeze_member"),
    ),
    Mutant(
        name="terms-come-back",
        without="whoever gets a slot back gets it under a new term",
        change=mutations.terms_come_back,
        faults=("kill_member", "isolate_member", "member_leaves"),
    ),
    Mutant(
        name="second-one-wins",
        without="a second process with a live member's name is refused",
        change=mutations.second_one_wins,
        faults=("somebody_starts_a_twin", "freeze_member"),
        pace=1,
    ),
    Mutant(
        name="token-ends-the-old",
        without="a resume token ends nothing by itself",
        change=mutations.token_ends_the_old,
        faults=("somebody_starts_a_twin", "freeze_member"),
    ),
    Mutant(
        name="handles-come-again",
        without="a session's short name is never given to another one",
        change=mutations.handles_come_again,
        faults=MEMBERS,
    ),
    Mutant(
        name="requests-run-twice",
        without="a request that is repeated has one effect",
        change=mutations.requests_run_twice,
        faults=("kill_leader", "slow_network", *HANDOVERS),
    ),
    Mutant(
        name="apply-reads-a-clock",
        without="equal logs give equal states",
        change=mutations.apply_reads_a_clock,
        faults=MEMBERS,
    ),
    Mutant(
        name="old-after-a-snapshot",
        without="a node that was sent a snapshot lets every lease count anew",
        change=node_mutations.old_after_a_snapshot,
        faults=("isolate_node", "freeze_node", "kill_leader"),
        forgetful=True,
    ),
    Mutant(
        name="held-since-the-last-look",
        without="a node waits from when the heartbeat was there, not from an earlier look",
        change=node_mutations.held_since_the_last_look,
        faults=("kill_leader", "isolate_member"),
        pace=0.5,
        drift_ppm=1_000,
    ),
    Mutant(
        name="told-before-synced",
        without="a step is on the disk before anybody hears of it",
        change=node_mutations.told_before_synced,
        faults=("cut_power_everywhere",),
    ),
    Mutant(
        name="whole-batch-acked",
        without="only heartbeats that found their session alive are acknowledged",
        change=node_mutations.whole_batch_acked,
        faults=("operator_removes_a_member", "isolate_member", "work_hangs"),
    ),
    Mutant(
        name="unknown-is-closed",
        without="a node that does not know a session asks the leader",
        change=node_mutations.unknown_is_closed,
        faults=("kill_node", "cut_power"),
        gently=True,
    ),
    Mutant(
        name="restored-at-once",
        without="a restored cluster grants nothing until the lost one's leases have run out",
        change=mutations.restored_at_once,
        faults=RESTORED,
    ),
    Mutant(
        name="restored-terms-recur",
        without="a restored cluster's terms are above all that the lost one had",
        change=mutations.restored_terms_recur,
        faults=RESTORED,
    ),
    Mutant(
        name="lost-cluster-joins",
        without="a restored cluster refuses the lost one's directories",
        change=mutations.lost_cluster_joins,
        faults=RESTORED,
    ),
    *RAFT,
    *SETTINGS,
)


@contextmanager
def taken_out(mutant: Mutant) -> Iterator[None]:
    patches = Patches()
    try:
        mutant.change(patches)
        yield
    finally:
        patches.undo()


@dataclass(frozen=True, slots=True)
class Hunt:
    mutant: Mutant
    runs: int
    result: Result | None
    """The run that showed it; None: it survived."""
    intact: Result | None = None
    """The same run with the safeguard in its place."""

    @property
    def finding(self) -> str:
        if self.intact is not None and self.intact.failed:
            found = (self.intact.violations or self.intact.unsettled)[0]
            return f"FOUND WITH THE SAFEGUARD, TOO: {found}"
        if self.result is None:
            return f"NOT FOUND in {self.runs} runs"
        return (self.result.violations or self.result.unsettled)[0]


def hunt(mutant: Mutant, seeds: Collection[str]) -> Hunt:
    for count, seed in enumerate(seeds, 1):
        options = mutant.options(seed)
        with taken_out(mutant):
            result = Simulation(seed, options).run()
        if result.failed:
            # Proof only if nothing is found there with the safeguard in its place.
            until_s = result.virtual_s if result.violations else None
            intact = Simulation(seed, options).run(until_s)
            return Hunt(mutant, count, None if intact.failed else result, intact)
    return Hunt(mutant, len(seeds), None)


def named(names: Collection[str]) -> list[Mutant]:
    """Raises KeyError for one that does not exist."""
    known = {mutant.name: mutant for mutant in MUTANTS}
    return [known[name] for name in names] or list(MUTANTS)
