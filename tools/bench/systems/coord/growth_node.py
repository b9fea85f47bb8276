"""One node without its network: the real replica, journal and disk, with more sessions than clients
on one machine could make. measure_growth.py runs it; the second time in a folder, it only starts.

python growth_node.py FOLDER SESSIONS BEGAN_NS
"""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager
from itertools import islice
from pathlib import Path
from typing import Any

from coord.core.commands import Ending, Grant, Open, PutGroup, Transfer
from coord.core.fsm.machine import apply
from coord.core.ids import GroupName, LogIndex, MemberId, NodeName, SessionId, SlotIndex
from coord.core.nodes import Roster
from coord.core.planning.ranking import NO_REPORT
from coord.core.state import Cause, GroupSpec, Opening, Settings, State
from coord.daemon.gc_tuning import gc_disabled, tune_gc
from coord.engine.raft.syncobj import SyncObjEngine
from coord.engine.settings import EngineSettings
from coord.node.coordinator import Coordinator
from coord.node.replica import Replica
from coord.store.v1 import peer_pb2
from coord.system import SystemClock, SystemDisk, SystemRandomSource, resident_bytes

MEMBERS = 10
"""Of each group."""
LEASE_MS = 600_000
"""Nobody shall die while the node is filled."""
AT_ONCE = 500
BEATS_AT_ONCE = 500
BEATS_PAUSE_S = 0.005
PULSE_S = 0.002
FAILOVERS = 100
NEVER = 1 << 60
TIMEOUT_S = 300


class Nobody:
    """There are no other nodes."""

    def send(self, peer: NodeName, envelope: peer_pb2.Envelope) -> bool:
        return False


class Filled:
    """A node, and what fills it."""

    def __init__(self, folder: Path) -> None:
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
        self.replica = Replica(name=name, engine=engine, clock=clock, settings=settings)
        self.coordinator = Coordinator(
            replica=self.replica,
            engine=engine,
            links=Nobody(),
            rng=rng,
            founders=Roster,
            describe=peer_pb2.NodeReport,
        )

    @property
    def state(self) -> State:
        return self.replica.state

    @property
    def saved(self) -> bool:
        return (self.folder / "snapshot").exists()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        with gc_disabled():
            self.replica.start()
        loop = asyncio.create_task(self.coordinator.run())
        try:
            await until(lambda: self.coordinator.leading)
            yield
        finally:
            loop.cancel()
            await asyncio.wait({loop})
            self.coordinator.close()

    async def fill(self, sessions: int) -> None:
        """Groups of ten members, and a failover in each: more of everything, in proportion."""
        groups = [GroupName(f"group-{number}") for number in range(sessions // MEMBERS)]
        submit = self.coordinator.submit
        await side_by_side(
            submit(PutGroup(request_id=f"put {group}", name=group, spec=GroupSpec()))
            for group in groups
        )
        await side_by_side(
            submit(joining(group, number)) for group in groups for number in range(MEMBERS)
        )
        await until(lambda: all(group.slots[0].owner for group in self.state.groups.values()))
        endings = [
            Ending(handle=group.slots[0].owner, cause=Cause.CLOSED)
            for group in self.state.groups.values()
        ]
        await side_by_side(
            submit(Transfer(request_id=f"end {ending.handle}", endings=(ending,)))
            for ending in endings
        )
        await side_by_side(submit(joining(group, MEMBERS)) for group in groups)

    async def beat(self, sequence: int) -> None:
        """One heartbeat of every session, some at a time."""
        sessions = iter(list(self.state.handles))
        while some := list(islice(sessions, BEATS_AT_ONCE)):
            for session in some:
                self.coordinator.heartbeat(session, sequence, NO_REPORT)
            await asyncio.sleep(BEATS_PAUSE_S)
        renewed = self.state.renewed
        await until(lambda: all(noted == sequence for _, noted in renewed.values()))

    async def save(self) -> None:
        """A snapshot, now."""
        last = self.replica.snapshot_index
        self.replica.snapshot_every = 1
        await self.coordinator.read_barrier()
        self.replica.snapshot_every = NEVER
        await until(lambda: self.replica.snapshot_index > last)

    def failover_us(self) -> float:
        """What it takes to apply one: the owner's end and its successor's grant. In a copy."""
        state = self.state.copy()
        commands = []
        for name, group in islice(state.groups.items(), FAILOVERS):
            (slot,) = group.slots
            live = [member.session for member in state.members[name].values() if member.session]
            heir = next(handle for handle in live if handle != slot.owner)
            ending = Ending(handle=slot.owner, cause=Cause.CLOSED)
            grant = Grant(
                group=name,
                slot=SlotIndex(0),
                judged_term=slot.term,
                judged_owner=slot.owner,
                to=heir,
            )
            commands.append(Transfer(endings=(ending,), grants=(grant,)))
        began_ns = time.process_time_ns()
        for command in commands:
            apply(state, LogIndex(state.applied + 1), command)
        return (time.process_time_ns() - began_ns) / 1000 / len(commands)


def joining(group: GroupName, number: int) -> Open:
    name = f"{group}-member-{number}"
    return Open(
        request_id=f"open {name}",
        opening=Opening(
            id=SessionId(f"{name:>32}".encode()[-16:]),
            group=group,
            member=MemberId(f"member-{number}"),
            address="10.0.0.1:9001",
        ),
    )


async def side_by_side(calls: Iterable[Coroutine[Any, Any, object]]) -> None:
    calls = iter(calls)
    while some := list(islice(calls, AT_ONCE)):
        await asyncio.gather(*some)


async def until(true: Callable[[], bool]) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while not true():  # noqa: ASYNC110 -- told by threads
            await asyncio.sleep(0.01)


class Pulse:
    """How late the loop was, at worst, to do what was due, as far as this process kept it waiting:
    what others on this machine did meanwhile is not counted."""

    worst_ms = 0.0

    async def feel(self) -> None:
        while True:
            due_s = time.monotonic() + PULSE_S
            used_s = time.process_time()
            await asyncio.sleep(PULSE_S)
            late_s = min(time.monotonic() - due_s, time.process_time() - used_s)
            self.worst_ms = max(self.worst_ms, late_s * 1000)


@asynccontextmanager
async def pulse() -> AsyncIterator[Pulse]:
    found = Pulse()
    feeling = asyncio.create_task(found.feel())
    try:
        yield found
    finally:
        feeling.cancel()


async def start(node: Filled, sessions: int, began_ns: int) -> dict[str, float]:
    """Only that: how long from nothing until the node leads, and knows everybody."""
    async with node.running():
        passed_s = (time.monotonic_ns() - began_ns) / 1e9
        if len(node.state.sessions) != sessions:
            sys.exit(f"{len(node.state.sessions)} sessions came back, not {sessions}")
        return {"restart_s": passed_s, "restart_cpu_s": time.process_time()}


async def grow(node: Filled, sessions: int) -> dict[str, float]:
    async with node.running():
        base_bytes = resident_bytes()
        await node.fill(sessions)
        # Snapshots were made meanwhile, as always. None shall be under way from now on.
        replica = node.replica
        await until(lambda: node.state.applied - replica.snapshot_index < replica.snapshot_every)
        replica.snapshot_every = NEVER
        await node.beat(1)
        used_ms = -time.process_time() * 1000
        await node.beat(2)
        used_ms += time.process_time() * 1000
        async with pulse() as felt:
            began_s = time.monotonic()
            await node.save()
            save_s = time.monotonic() - began_s
        used_bytes = resident_bytes()  # Before `failover_us` makes its copy.
        return {
            "cpu_ms_per_heartbeat": used_ms / sessions,
            "apply_us": node.failover_us(),
            "snapshot_ms": save_s * 1000,
            "stall_ms": felt.worst_ms,
            "rss_mb": used_bytes / 1e6,
            "kb_per_session": (used_bytes - base_bytes) / 1000 / sessions,
        }


if __name__ == "__main__":
    place, number, began = sys.argv[1:]
    filled = Filled(Path(place))
    tune_gc()
    task = start(filled, int(number), int(began)) if filled.saved else grow(filled, int(number))
    print(json.dumps(asyncio.run(task)))
