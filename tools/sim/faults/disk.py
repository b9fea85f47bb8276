"""Disks that return with different contents: torn, damaged, empty, or rolled back.

A node must recover from a torn write by itself. It must detect everything else, and then abstain
until a leader has refilled its log, or stay out until the operator replaces it. If it voted, it
could have forgotten a vote or an acknowledgement, and a majority could decide twice.

No Raft implementation can detect every case. If a disk is rolled back and the leader dies at the
same moment, no node knows what that disk had acknowledged. So a rolled-back node is connected to
the leader first, and is replaced if that leader is gone.
"""

from coord.core.nodes import Node
from coord.core.state import State
from coord.engine.raft.validation import LogEntry
from coord.engine.storage.journal import Journal
from coord.engine.storage.segments import PREFIX
from coord.engine.storage.snapshot import SnapshotStore, StoredSnapshot
from coord.errors import StorageError
from tools.sim.cluster.identity import ACTIVE, DAMAGED, ROLLED_BACK
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS
from tools.sim.env.disk import MemoryDisk
from tools.sim.faults.context import Fault, FaultContext
from tools.sim.faults.membership import (
    is_fully_redundant,
    pick_expendable_node,
    reconcile_until_done,
    replace_node,
)

POLLS = 60
"""How many times to check whether a rolled-back node has reached the leader."""
BLOCK_BYTES = 4096
FRAME_MAGIC = b"\x89cJ\n"

PersistentState = tuple[list[LogEntry], int, str | None, StoredSnapshot | None]


def read_persistent_state(disk: MemoryDisk) -> PersistentState:
    """The log, term, vote and snapshot that a node would load from this disk. Raises StorageError
    if it would detect damage."""
    journal = Journal(disk)
    journal.load()
    if journal.loss:
        raise StorageError(journal.loss)
    vote = journal.getVotedForNodeId()
    return journal[:], journal.getCurrentTerm(), vote, SnapshotStore(disk).load()


def flip_disk_bit(sim: FaultContext) -> str:
    node = pick_expendable_node(sim)
    if node is None or not node.running:
        return ""
    node.crash(power=False)
    before = read_persistent_state(node.disk)
    name = sim.rng.one_of([name for name in node.disk.names() if not name.endswith(".new")])
    end = node.disk.size(name)
    if not end:
        sim.later(0.1, 4, node.start)
        return ""
    node.disk.flip(name, sim.rng.integer(0, end - 1), 1 << sim.rng.integer(0, 7))
    try:
        if read_persistent_state(node.disk) != before:
            sim.checker.fail(f"{node.name} accepts a corrupt disk: a bit of {name} was flipped")
    except StorageError:
        pass
    node.status = DAMAGED
    reconcile_until_done(sim)
    return f"a bit of {node.name}'s {name} is flipped"


def damage_last_frame(sim: FaultContext) -> str:
    """A node restarts without the end of its journal. Often a minority has missed those entries and
    the leader crashes too, so that this node's vote would elect a leader without them."""
    node, leader = pick_expendable_node(sim), sim.ready_leader
    if node is None or leader is None:
        return ""
    others = [other for other in sim.nodes if other.alive and other not in (node, leader)]
    lagging = others[: len(sim.options.nodes) // 2] if sim.rng.happens(0.7) else []
    repair = sim.network.block_all([(leader.name, other.name) for other in lagging])

    def damage() -> None:
        repair()
        if not (node.running and is_fully_redundant(sim)):
            return
        node.crash(power=False)
        _damage_journal(sim, node.disk)
        if lagging and leader.running:
            leader.crash(power=False)
            sim.later(1, 8, leader.start)
        node.status = DAMAGED
        node.start()
        if node.alive:
            node.status = ACTIVE
        else:
            reconcile_until_done(sim)
        if sim.rng.happens(0.5):
            sim.later(0, 0.05, lambda: _restart(node, power=sim.rng.happens(0.5)))

    sim.later(0.5, 3, damage)
    return f"{node.name} will lose the end of its journal"


def _damage_journal(sim: FaultContext, disk: MemoryDisk) -> None:
    name = max(name for name in disk.names() if name.startswith(PREFIX))
    data = disk.read(name)
    last_frame = max(0, data.rfind(FRAME_MAGIC))
    last_block = max(0, len(data) - 1) // BLOCK_BYTES * BLOCK_BYTES
    kept = data[: sim.rng.one_of([last_frame, last_block, sim.rng.integer(0, len(data) - 1)])]
    lost = len(data) - len(kept)
    garbage = sim.rng.token(min(lost, BLOCK_BYTES))
    disk.replace(name, kept + sim.rng.one_of([b"", bytes(lost), garbage]))


def _restart(node: SimNode, *, power: bool) -> None:
    if node.running:
        node.crash(power=power)
        node.start()


def tear_writes_on_all_nodes(sim: FaultContext) -> str:
    """Every node loses power within its next write, which no operator may have to repair."""
    for node in sim.nodes:
        node.disk.cut_power_after(sim.rng.integer(0, 3))
        sim.later(1, 8, node.start)
    return "all nodes will lose power during a write"


def disk_is_emptied(sim: FaultContext) -> str:
    """The disk is swapped for an empty one, and the node is started without `node replace`."""
    node = pick_expendable_node(sim)
    if node is None or not node.running:
        return ""
    listed = node.replica.state.roster.node(node.name) or Node(name=node.name)
    incarnation = node.identity.incarnation
    met = any(
        other.identity.incarnation_of(listed) == incarnation
        for other in sim.nodes
        if other is not node
    )
    node.crash(power=False)
    node.empty_disk()
    node.identity.mark_emptied()
    node.status = DAMAGED
    sim.later(0.1, 4, lambda: _try_to_join(sim, node, met=met))
    return f"{node.name} comes back with an empty disk"


def _try_to_join(sim: FaultContext, node: SimNode, *, met: bool) -> None:
    """The node asks its peers for admission, as at bootstrap, and the operator notices the
    rejection. If it had not `met` any peer before, it has promised nothing and counts as new."""
    reconcile_until_done(sim)
    if node.status != DAMAGED or node.alive:
        return
    node.start()
    for other in sim.nodes:
        free = sim.network.reachable(node.name, other.name) and sim.network.reachable(
            other.name, node.name
        )
        if other is node or not (other.running and free):
            continue
        accepted = other.accepts_peer(node.identity.hello())
        if accepted and node.identity.check_peer(other.hello(), State()) is None:
            node.identity.join_guard.peer_connected(other.name)
    node.start()
    if met and node.alive and not node.identity.join_guard.joins:
        sim.checker.fail(f"{node.name} was admitted although its disk was emptied")


def disk_is_rolled_back(sim: FaultContext) -> str:
    node = pick_expendable_node(sim)
    if node is None or not node.running:
        return ""
    identity, copy = node.identity, node.disk.copy()

    def restore() -> None:
        leader = sim.ready_leader
        possible = (
            leader is not None and leader is not node and leader.running and is_fully_redundant(sim)
        )
        if possible and node.identity is identity and leader is not None:
            _restore(sim, node, copy, leader)

    sim.later(0.5, 10, restore)
    return f"a snapshot is taken of {node.name}'s machine"


def _restore(sim: FaultContext, node: SimNode, copy: MemoryDisk, leader: SimNode) -> None:
    identity = node.identity
    acked = max(p.match_index for p in leader.engine.status().peers if p.name == node.name)
    lost_entries = read_persistent_state(copy)[0][-1][1] < acked
    node.crash(power=False)
    node.disk = copy
    node.status = ROLLED_BACK
    raft_term = leader.engine.leadership().raft_term
    others = [other.name for other in sim.nodes if other not in (node, leader)]
    repair = sim.network.separate(node.name, others)
    node.start()

    def poll(left: int) -> None:
        leadership = leader.engine.leadership()
        leads = leader.alive and leadership.is_leader and leadership.raft_term == raft_term
        met = node.alive and node.engine.leadership().leader == leader.name
        if leads and node.alive and not met and left:
            sim.world.after(20 * MS * sim.options.time_scale, lambda: poll(left - 1))
            return
        repair()
        if node.identity is not identity:
            return  # The cluster was restored from a backup in the meantime.
        if met and leads:
            node.status = ACTIVE
            if lost_entries:
                sim.checker.fail(f"{node.name} keeps running on a disk that was rolled back")
        else:
            if not node.alive:
                node.start()  # As systemd does.
            replace_node(sim, node)

    poll(POLLS)


DISK_FAULTS: dict[Fault, float] = {
    flip_disk_bit: 1,
    disk_is_emptied: 1,
    disk_is_rolled_back: 1,
    damage_last_frame: 1.5,
    tear_writes_on_all_nodes: 0.3,
}
