"""Disks that return with different contents: a flipped bit, empty, or rolled back.

The node must detect this and stay out of the cluster; the operator then replaces it. If it took
part, it could have forgotten a vote or an acknowledgement, and a majority could decide twice.

No Raft implementation can detect every case. If a disk is rolled back and the leader dies at the
same moment, no node knows what that disk had acknowledged. So a rolled-back node is connected to
the leader first, and is replaced if that leader is gone.
"""

from coord.core.nodes import Node
from coord.core.state import State
from coord.engine.raft.validation import LogEntry
from coord.engine.storage.journal import Journal
from coord.engine.storage.segments import PREFIX
from coord.engine.storage.snapshot import Snapshot, SnapshotStore
from coord.errors import StorageError
from coord.sim.cluster.identity import ACTIVE, DAMAGED, ROLLED_BACK
from coord.sim.cluster.node import SimNode
from coord.sim.env.clock import MS
from coord.sim.env.disk import MemoryDisk
from coord.sim.faults.context import Fault, FaultContext
from coord.sim.faults.membership import (
    is_fully_redundant,
    pick_expendable_node,
    reconcile_until_done,
    replace_node,
)

POLLS = 60
"""How many times to check whether a rolled-back node has reached the leader."""

PersistentState = tuple[list[LogEntry], int, str | None, Snapshot | None]


def read_persistent_state(disk: MemoryDisk) -> PersistentState:
    """The log, term, vote and snapshot that a node would load from this disk. Raises StorageError
    if it would refuse to start."""
    copy = disk.copy()
    journal = Journal(copy)
    journal.open()
    vote = journal.getVotedForNodeId()
    return journal[:], journal.getCurrentTerm(), vote, SnapshotStore(copy).load()


def flip_disk_bit(sim: FaultContext) -> str:
    node = pick_expendable_node(sim)
    if node is None or not node.running:
        return ""
    node.crash(power=False)
    before = read_persistent_state(node.disk)
    name = sim.rng.one_of([name for name in node.disk.names() if not name.endswith(".new")])
    end = _detectable_bytes(node.disk, name)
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


def _detectable_bytes(disk: MemoryDisk, name: str) -> int:
    """The length of the prefix in which corruption must be detected. For up to a second, damage to
    the journal's last frame looks like a torn write, and bit rot affects older data."""
    newest = max(name for name in disk.names() if name.startswith(PREFIX))
    data = disk.read(name)
    return data.rfind(b"\x89cJ\n") if name == newest else len(data)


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
    pairs = [pair for other in others for pair in ((node.name, other), (other, node.name))]
    for pair in pairs:
        sim.network.block(*pair)
    node.start()

    def poll(left: int) -> None:
        leadership = leader.engine.leadership()
        leads = leader.alive and leadership.is_leader and leadership.raft_term == raft_term
        met = node.alive and node.engine.leadership().leader == leader.name
        if leads and node.alive and not met and left:
            sim.world.after(20 * MS * sim.options.time_scale, lambda: poll(left - 1))
            return
        for pair in pairs:
            sim.network.unblock(*pair)
        if node.identity is not identity:
            return  # The cluster was restored from a backup in the meantime.
        if met and leads:
            node.status = ACTIVE
            if lost_entries:
                sim.checker.fail(f"{node.name} keeps running on a disk that was rolled back")
        else:
            replace_node(sim, node)

    poll(POLLS)


DISK_FAULTS: dict[Fault, float] = {flip_disk_bit: 1, disk_is_emptied: 1, disk_is_rolled_back: 1}
