"""One node without a network: the real replica, journal and disk, filled through direct calls.

This creates more sessions than clients on one machine could. A second run in the same directory
only measures the restart. Used by the `growth` benchmark.

Arguments: DIRECTORY SESSIONS START_NS
"""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager
from itertools import islice
from pathlib import Path
from typing import Any

from coord.core.commands import Ending, Grant, Open, PutGroup, Transfer
from coord.core.fsm.machine import apply
from coord.core.ids import GroupName, LogIndex, MemberId, NodeName, SessionId, SlotIndex
from coord.core.nodes import Roster
from coord.core.planning.ranking import NO_REPORT
from coord.core.state import Cause, Group, GroupSpec, Opening, Settings, State
from coord.daemon.gc_tuning import gc_disabled, tune_gc
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.node.coordinator import RaftCoordinator
from coord.node.replica import Replica
from coord.node.waiters import Waiters
from coord.store.v1 import peer_pb2
from coord.system import SystemClock, SystemDisk, SystemRandomSource, resident_bytes
from tools.polling import eventually

MEMBERS = 10
"""Members per group."""
LEASE_MS = 600_000
"""Long enough that no session expires while the node is filled."""
COMMAND_BATCH = 500
HEARTBEAT_BATCH = 500
HEARTBEAT_PAUSE_S = 0.005
LAG_INTERVAL_S = 0.002
FAILOVERS = 100
NEVER = 1 << 60
TIMEOUT_S = 300


class NoPeers:
    """The transport of a node that has no peers."""

    def send(self, peer: NodeName, envelope: peer_pb2.Envelope, *, flush: bool = False) -> bool:
        return False


class GrowthNode:
    """A single node, with methods that fill it with groups and sessions."""

    def __init__(self, folder: Path, groups: Sequence[Group] = ()) -> None:
        """`groups` are those of its cluster.toml."""
        clock, rng = SystemClock(), SystemRandomSource()
        self.folder = folder
        name = NodeName("n1")
        engine = SyncObjEngine(
            name=name,
            peers=[],
            clock=clock,
            rng=rng,
            disk=SystemDisk(folder),
            settings=EngineSettings(),
        )
        settings = Settings(cluster_id="growth", lease_default_ms=LEASE_MS, lease_max_ms=LEASE_MS)
        waiters = Waiters()
        self.replica = Replica(
            name=name,
            engine=engine,
            clock=clock,
            settings=settings,
            acknowledge=waiters.acknowledge_vouched,
            groups=groups,
        )
        self.coordinator = RaftCoordinator(
            replica=self.replica,
            waiters=waiters,
            engine=engine,
            links=NoPeers(),
            rng=rng,
            initial_roster=Roster,
            build_report=peer_pb2.NodeReport,
        )

    @property
    def state(self) -> State:
        return self.replica.state

    @property
    def has_snapshot(self) -> bool:
        return (self.folder / "snapshot").exists()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with self.started():
            await until(lambda: self.coordinator.leading)
            yield

    @asynccontextmanager
    async def started(self) -> AsyncIterator[None]:
        """Like `running`, but without waiting until it leads."""
        with gc_disabled():
            self.replica.start()
        loop = asyncio.create_task(self.coordinator.run())
        try:
            yield
        finally:
            loop.cancel()
            await asyncio.wait({loop})
            self.coordinator.close()

    async def fill(self, sessions: int) -> None:
        """Create groups of ten members with one failover each, so that all state grows evenly."""
        groups = [GroupName(f"group-{number}") for number in range(sessions // MEMBERS)]
        submit = self.coordinator.submit
        await run_in_batches(
            submit(PutGroup(request_id=f"put {group}", name=group, spec=GroupSpec()))
            for group in groups
        )
        await run_in_batches(
            submit(build_open(group, number)) for group in groups for number in range(MEMBERS)
        )
        await until(lambda: all(group.slots[0].owner for group in self.state.groups.values()))
        endings = [
            Ending(handle=group.slots[0].owner, cause=Cause.CLOSED)
            for group in self.state.groups.values()
        ]
        await run_in_batches(
            submit(Transfer(request_id=f"end {ending.handle}", endings=(ending,)))
            for ending in endings
        )
        await run_in_batches(submit(build_open(group, MEMBERS)) for group in groups)

    async def send_heartbeats(self, sequence: int) -> None:
        """Send one heartbeat for every session, in batches."""
        sessions = iter(list(self.state.handles))
        while batch := list(islice(sessions, HEARTBEAT_BATCH)):
            for session in batch:
                self.coordinator.heartbeat(session, sequence, NO_REPORT)
            await asyncio.sleep(HEARTBEAT_PAUSE_S)
        renewed = self.state.renewed
        await until(lambda: all(last == sequence for _, last in renewed.values()))

    async def take_snapshot(self) -> None:
        """Take a snapshot and wait for it."""
        last = self.replica.snapshots.index
        self.replica.snapshots.every = 1
        await self.coordinator.read_barrier(commits=True)
        self.replica.snapshots.every = NEVER
        await until(lambda: self.replica.snapshots.index > last)

    def measure_apply_us(self) -> float:
        """Measure the CPU time to apply one failover (session end and grant) to a state copy."""
        state = self.state.copy()
        commands = []
        for name, group in islice(state.groups.items(), FAILOVERS):
            (slot,) = group.slots
            live = [member.session for member in state.members[name].values() if member.session]
            successor = next(handle for handle in live if handle != slot.owner)
            ending = Ending(handle=slot.owner, cause=Cause.CLOSED)
            grant = Grant(
                group=name,
                slot=SlotIndex(0),
                judged_term=slot.term,
                judged_owner=slot.owner,
                to=successor,
            )
            commands.append(Transfer(endings=(ending,), grants=(grant,)))
        started_ns = time.process_time_ns()
        for command in commands:
            apply(state, LogIndex(state.applied + 1), command)
        return (time.process_time_ns() - started_ns) / 1000 / len(commands)


def build_open(group: GroupName, number: int, zone: str = "") -> Open:
    name = f"{group}-member-{number}"
    return Open(
        request_id=f"open {name}",
        opening=Opening(
            id=SessionId(f"{name:>32}".encode()[-16:]),
            group=group,
            member=MemberId(f"member-{number}"),
            address="10.0.0.1:9001",
            zone=zone,
        ),
    )


async def run_in_batches(calls: Iterable[Coroutine[Any, Any, object]]) -> None:
    calls = iter(calls)
    while batch := list(islice(calls, COMMAND_BATCH)):
        await asyncio.gather(*batch)


async def until(condition: Callable[[], bool]) -> None:
    await eventually(condition, timeout_s=TIMEOUT_S, interval_s=0.01)


class LagMonitor:
    """Records the worst event loop lag that this process caused.

    The lag is capped at the CPU time used meanwhile, so other load on the machine does not count.
    """

    worst_ms = 0.0

    async def run(self) -> None:
        while True:
            due_s = time.monotonic() + LAG_INTERVAL_S
            used_s = time.process_time()
            await asyncio.sleep(LAG_INTERVAL_S)
            late_s = min(time.monotonic() - due_s, time.process_time() - used_s)
            self.worst_ms = max(self.worst_ms, late_s * 1000)


@asynccontextmanager
async def monitor_lag() -> AsyncIterator[LagMonitor]:
    monitor = LagMonitor()
    task = asyncio.create_task(monitor.run())
    try:
        yield monitor
    finally:
        task.cancel()


async def measure_restart(node: GrowthNode, sessions: int, started_ns: int) -> dict[str, float]:
    """Measure the time from process start until the node leads with all sessions restored."""
    async with node.running():
        passed_s = (time.monotonic_ns() - started_ns) / 1e9
        if len(node.state.sessions) != sessions:
            sys.exit(f"{len(node.state.sessions)} sessions were restored, expected {sessions}")
        return {"restart_s": passed_s, "restart_cpu_s": time.process_time()}


async def measure_growth(node: GrowthNode, sessions: int) -> dict[str, float]:
    async with node.running():
        base_bytes = resident_bytes()
        await node.fill(sessions)
        # Wait for the snapshots that filling triggered, then prevent further ones.
        replica = node.replica
        await until(lambda: node.state.applied - replica.snapshots.index < replica.snapshots.every)
        replica.snapshots.every = NEVER
        await node.send_heartbeats(1)
        used_ms = -time.process_time() * 1000
        await node.send_heartbeats(2)
        used_ms += time.process_time() * 1000
        async with monitor_lag() as lag:
            started_s = time.monotonic()
            await node.take_snapshot()
            save_s = time.monotonic() - started_s
        used_bytes = resident_bytes()  # Before `measure_apply_us` copies the state.
        return {
            "cpu_ms_per_heartbeat": used_ms / sessions,
            "apply_us": node.measure_apply_us(),
            "snapshot_ms": save_s * 1000,
            "stall_ms": lag.worst_ms,
            "rss_mb": used_bytes / 1e6,
            "kb_per_session": (used_bytes - base_bytes) / 1000 / sessions,
        }


if __name__ == "__main__":
    directory, number, started = sys.argv[1:]
    node = GrowthNode(Path(directory))
    tune_gc()
    task = (
        measure_restart(node, int(number), int(started))
        if node.has_snapshot
        else measure_growth(node, int(number))
    )
    print(json.dumps(asyncio.run(task)))
