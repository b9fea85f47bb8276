"""Faults of groups in failsafe mode. They run one at a time, on all such groups together.

Overlaps are found afterwards, as for every fault. A fault also notes in `Trial.missed` if a primary
did not continue, stop or hand over when it should have. A busy machine can cause that too.
"""

import asyncio
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from tools.chaos.agents import send_signal
from tools.chaos.checker import ProgramRun
from tools.chaos.failsafe_groups import FailsafeGroup
from tools.chaos.testbed import Testbed

TAKEOVER_S = 15
"""Includes the nodes' start, the members' time to reconnect, a lease and a promise."""


class Subject(NamedTuple):
    """A group, with its primary before the fault and one of its standbys."""

    group: FailsafeGroup
    primary: ProgramRun
    standby: str


@dataclass(slots=True)
class Trial:
    """One injection of a fault."""

    testbed: Testbed
    subjects: Sequence[Subject]
    missed: list[str] = field(default_factory=list)

    async def pass_leases(self, count: float) -> None:
        await asyncio.sleep(count * max(subject.group.lease_s for subject in self.subjects))

    @asynccontextmanager
    async def outage(self) -> AsyncIterator[None]:
        """Kills all nodes. The body starts when only promises can keep a primary running."""
        await self.testbed.stop(*self.testbed.nodes)
        try:
            await self.pass_leases(1.2)
            await self.expect_same_primary()
            yield
        finally:
            self.testbed.allow_restart(*self.testbed.nodes)

    @contextmanager
    def cut(self, one: Sequence[str], other: Sequence[str]) -> Iterator[None]:
        with self.testbed.drop_packets(one, other), self.testbed.drop_packets(other, one):
            yield

    async def expect_same_primary(self) -> None:
        for group, primary, _ in self.subjects:
            run = await group.primary(group.lease_s)
            if run is None or run[:3] != primary[:3]:
                self.missed.append(f"{primary.member} did not continue under term {primary.term}")

    async def expect_stop(self) -> None:
        """Every primary must stop within its lease from now."""
        since_ns = time.monotonic_ns()
        await self.pass_leases(1.3)
        for group, primary, _ in self.subjects:
            if (ran_s := (group.last_output_ns(primary) - since_ns) / 1e9) > group.lease_s:
                self.missed.append(f"{primary.member} ran for {ran_s:.2f} s without promises")

    async def expect_takeover(self) -> None:
        await asyncio.gather(*map(self._expect_takeover, self.subjects))
        await self.pass_leases(0.2)  # An old primary that still runs has to show up in its output.

    async def _expect_takeover(self, subject: Subject) -> None:
        old = subject.primary.member
        if await subject.group.primary(TAKEOVER_S, lambda run: run.member != old) is None:
            self.missed.append(f"no member took over from {old} within {TAKEOVER_S} s")


FailsafeFault = Callable[[Trial], Awaitable[None]]


async def outage(trial: Trial) -> None:
    """All nodes are down for three leases. Role and term survive."""
    async with trial.outage():
        await trial.pass_leases(1.8)
    await trial.testbed.leader()
    await trial.testbed.wait_until_healthy()
    await trial.pass_leases(1.2)
    await trial.expect_same_primary()


async def outage_and_cut(trial: Trial) -> None:
    """In an outage, the primary is cut off from one standby, and later from the nodes."""
    with ExitStack() as cuts:
        async with trial.outage():
            for _, primary, standby in trial.subjects:
                cuts.enter_context(trial.cut([primary.member], [standby, *trial.testbed.nodes]))
            await trial.expect_stop()
        await trial.expect_takeover()


async def primary_cut_from_nodes(trial: Trial) -> None:
    """The primary reaches only its standbys, one of which takes over."""
    with trial.cut([subject.primary.member for subject in trial.subjects], trial.testbed.nodes):
        await trial.expect_takeover()


async def members_cut_from_nodes(trial: Trial) -> None:
    """The members reach only each other. The primary continues although its session expires."""
    members = [member for subject in trial.subjects for member in subject.group.members]
    with trial.cut(members, trial.testbed.nodes):
        await trial.pass_leases(2)
        await trial.expect_same_primary()


async def standby_killed(trial: Trial) -> None:
    """In an outage, a standby is killed. The primary stops."""
    async with trial.outage(), AsyncExitStack() as stack:
        for group, _, standby in trial.subjects:
            await stack.enter_async_context(group.killed(standby))
        await trial.expect_stop()


async def standby_frozen(trial: Trial) -> None:
    """In an outage, a standby is frozen. The primary stops."""
    pids = [pid for s in trial.subjects for pid in await s.group.pids_to_freeze(s.standby)]
    async with trial.outage():
        with _frozen(pids):
            await trial.expect_stop()


async def primary_killed(trial: Trial) -> None:
    """In an outage, the primary is killed. A standby takes over when the nodes return."""
    async with AsyncExitStack() as stack:
        async with trial.outage():
            for group, primary, _ in trial.subjects:
                await stack.enter_async_context(group.killed(primary.member))
        await trial.expect_takeover()


async def primary_frozen(trial: Trial) -> None:
    """In an outage, the primary is frozen until a standby has taken over."""
    pids = [pid for s in trial.subjects for pid in await s.group.pids_to_freeze(s.primary.member)]
    with ExitStack() as stack:
        async with trial.outage():
            stack.enter_context(_frozen(pids))
        await trial.expect_takeover()


@contextmanager
def _frozen(pids: Sequence[int]) -> Iterator[None]:
    send_signal(pids, signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal(pids, signal.SIGCONT)


FAILSAFE_FAULTS: dict[str, FailsafeFault] = {
    "outage": outage,
    "outage and cut": outage_and_cut,
    "standby killed in outage": standby_killed,
    "standby frozen in outage": standby_frozen,
    "primary killed in outage": primary_killed,
    "primary frozen in outage": primary_frozen,
    "primary without nodes": primary_cut_from_nodes,
    "members without nodes": members_cut_from_nodes,
}
