"""A large snapshot reaches a follower over a slow link, in a time that suits the bandwidth.

The link may break several times, so the transfer has to resume. In half of the runs the healthy
primaries are checked meanwhile. In the others, so many nodes are down that the leader depends on
this follower, and is deposed if the snapshot delays their heartbeats.
"""

from collections.abc import Callable
from itertools import permutations

from coord.core.commands import AddAuditEntry
from tools.sim.checks.minority import MinorityPhase, voters
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS, SECOND
from tools.sim.faults.context import FaultContext
from tools.sim.recovery import recovery_timeout_ms

BITS_PER_S = (1_000_000, 8_000_000)
DELAY_MS = (0, 0, 20)
TRANSFER_S = (1.5, 4)
"""The time that the snapshot's bytes take. All three are for time scale 1."""
SLOWDOWN_MAX = 4
"""A transfer may leave most of the bandwidth to other messages."""
BREAK_EVERY_S = 1.2
CONNECT_S = 0.4
POLL_MS = 50
ELECTIONS = 10
"""The time allowed for connecting, electing and catching up, in election timeouts."""
PADDING_TAG = b"\xfa\x7f"
"""Field 2047, with a length. A state has no such field, so it is ignored."""
NEVER = 1 << 40


def check_transfer(sim: FaultContext, phase: MinorityPhase) -> None:
    """Call it when all nodes are healthy. It repairs nothing, so the run has to end afterwards."""
    rng, scale = sim.rng, sim.options.time_scale
    follower = rng.one_of([node for node in voters(sim) if node is not sim.leader()])
    others = [node for node in voters(sim) if node is not follower]
    bits_per_s, transfer_s = rng.one_of(BITS_PER_S) / scale, rng.between(*TRANSFER_S) * scale
    size = int(bits_per_s * transfer_s / 8)
    trouble = f"needs a snapshot of {size} bytes over {bits_per_s:.0f} bit/s"
    sim.trace(phase.note_trouble(follower, trouble))
    follower.crash(power=False)
    if not _compact_logs(sim, phase, others, size):
        return
    delay_ms = rng.one_of(DELAY_MS) * scale
    for one, other in permutations(sim.nodes, 2):
        if follower in (one, other):
            sim.network.bits_per_s[one.name, other.name] = bits_per_s
            sim.network.path_delays_ms[one.name, other.name] = delay_ms
    allowed_us = SLOWDOWN_MAX * transfer_s * SECOND
    allowed_us += ELECTIONS * sim.options.engine.election_max_ms * MS
    is_needed, breaks = rng.happens(0.5), rng.happens(0.4)
    if breaks:
        allowed_us *= 2
        _break_links_repeatedly(sim, follower)
    index = sim.checker.last_applied
    follower.start()
    step = phase.step
    if is_needed:
        _wait(sim, phase, step, CONNECT_S * max(1, scale) * SECOND, lambda: False)
        step = _depend_on(sim, phase, follower, steady=not (breaks or sim.options.reorder_rate))
    if not _wait(sim, phase, step, allowed_us, lambda: follower.replica.state.applied > index):
        phase.failures.append(
            f"{follower.name} {trouble}, and has not caught up after {allowed_us / SECOND:.1f} s"
        )


def _depend_on(
    sim: FaultContext, phase: MinorityPhase, follower: SimNode, *, steady: bool
) -> Callable[[], None]:
    """Stops so many nodes that the majority needs the follower. Returns a replacement for
    `phase.step`, because no lease can be renewed now. On `steady` links the leader must stay."""
    leader, nodes = sim.leader(), voters(sim)
    sim.trace(f"the majority depends on {follower.name}")
    for node in [node for node in nodes if node not in (leader, follower)][: (len(nodes) - 1) // 2]:
        node.crash(power=False)

    def step() -> None:
        until_us = sim.world.now_us + int(POLL_MS * MS * sim.options.time_scale)
        sim.world.run_until(until_us, sim.checker.violations)
        if steady and sim.leader() is not leader:
            phase.failures.append(f"the snapshot for {follower.name} has deposed the leader")

    return step


def _compact_logs(sim: FaultContext, phase: MinorityPhase, nodes: list[SimNode], size: int) -> bool:
    """Gives the nodes a snapshot of this size, and logs that start after the present entries."""
    missed = sim.checker.last_applied + sim.options.engine.tail_kept
    padding = PADDING_TAG + _varint(size) + sim.rng.token(size)

    def is_compacted(node: SimNode) -> bool:
        return node.engine.status().first_index > missed

    def step() -> None:
        # The log that is kept is tiny here, so further snapshots would overtake any transfer.
        for node in nodes:
            is_due = sim.checker.last_applied > missed + sim.options.engine.tail_kept
            node.snapshot_padding = padding
            node.replica.snapshots.every = 1 if is_due and not is_compacted(node) else NEVER
        for number in range(10 if sim.checker.last_applied < missed + 100 else 0):
            note = AddAuditEntry(
                request_id=sim.request_id("note"), action="note", target="", outcome=""
            )
            nodes[number % len(nodes)].submit(note)
        phase.step()

    if not _wait(
        sim, phase, step, recovery_timeout_ms(sim) * MS, lambda: all(map(is_compacted, nodes))
    ):
        phase.failures.append("healthy nodes did not compact their logs")
    for node in nodes:
        node.replica.snapshots.every = NEVER
    return not phase.failed


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _break_links_repeatedly(sim: FaultContext, node: SimNode) -> None:
    def cut() -> None:
        sim.trace(f"the links of {node.name} break")
        for other in sim.nodes:
            sim.network.cut((min(node.name, other.name), max(node.name, other.name)))
        _break_links_repeatedly(sim, node)

    # Connecting takes a time that is not scaled.
    sim.world.after(BREAK_EVERY_S * max(1, sim.options.time_scale) * SECOND, cut)


def _wait(
    sim: FaultContext,
    phase: MinorityPhase,
    step: Callable[[], None],
    span_us: float,
    condition: Callable[[], bool],
) -> bool:
    """Returns False if the time is up, and nothing else has failed before."""
    end_us = sim.world.now_us + span_us
    while not (phase.failed or condition()):
        if sim.world.now_us > end_us:
            return False
        step()
    return True
