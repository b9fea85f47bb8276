"""One scenario with one executable, in a group of its own: the steps that scenarios are made of."""

import asyncio
import signal
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Any, TypeVar

from coord.daemon.local import LocalCluster
from tools.conformance.clients import Client
from tools.conformance.credentials import Credentials
from tools.conformance.errors import BadExecutable
from tools.conformance.judge import Outcome
from tools.conformance.member import Member
from tools.conformance.nodes import Nodes, administer
from tools.conformance.record import Finding, Work, now

T = TypeVar("T")

PATIENCE_MS = 15_000
"""How long a step may take, in addition to three leases."""
POLL_S = 0.02
JOB_INTERVAL_MS = 20
FOREVER_MS = "3600000"


class Abandoned(Exception):
    """The scenario cannot go on. If that is the client's fault, there is a finding."""


@dataclass
class Trial:
    client: Client
    nodes: Nodes
    folder: Path
    """For the logs. Its name is that of the group."""
    lease: int
    """In milliseconds, like all times here."""
    outcome: Outcome
    starting: asyncio.Semaphore
    """Held while a process of any trial starts. Many at once would stall those that run."""
    needs_stream: bool = False
    members: list[Member] = field(default_factory=list)
    groups: list[tuple[LocalCluster, str]] = field(default_factory=list)
    """Those that it has created."""

    def fail(self, text: str, *rules: str, certain: bool = True) -> None:
        self.outcome.findings.append(Finding(rules, text, certain))

    async def create_group(self, cluster: LocalCluster, suffix: str = "") -> None:
        name = self.folder.name + suffix
        spec = {"lease": timedelta(milliseconds=self.lease)}
        await administer(cluster, "CreateGroup", name=name, spec=spec)
        self.groups.append((cluster, name))

    def member(self) -> Member:
        """The next of a, b and c. Its relay can be set up before it starts."""
        self.members.append(Member("abc"[len(self.members)], self.folder, self.nodes.own.endpoints))
        return self.members[-1]

    async def start(
        self, member: Member, credentials: Credentials | None = None, **variables: str
    ) -> Member:
        defaults = {
            "COORD_GROUP": self.folder.name,
            "COORD_MEMBER": member.name,
            "CONFORMANCE_STOP_MS": str(self.lease // 5),
            **(credentials.variables if credentials else {}),
        }
        await member.relay.listen(credentials)
        async with self.starting:
            await member.start(self.client.command, defaults | variables)
            await self.until(lambda: member.relay.contacted, f"{member.name} did not call a node")
        return member

    async def primary(self) -> Member:
        member = await self.start(self.member())
        await self.working(member)
        return member

    async def standby(self) -> Member:
        member = await self.start(self.member())
        renewals = member.record.renewals
        await self.until(lambda: any(renewals.values()), f"{member.name} did not join")
        return member

    async def until(self, condition: Callable[[], T | None], failure: str, *rules: str) -> T:
        """Waits for a true result. If none comes, `failure` is a finding that ends the scenario."""
        patience = PATIENCE_MS + 3 * self.lease
        end = now() + patience
        while True:
            self._check_processes()
            if found := condition():
                return found
            if now() > end:
                self.fail(f"{failure} within {patience / 1000:.0f} s", *rules, certain=False)
                raise Abandoned
            await asyncio.sleep(POLL_S)

    async def watch(self, leases: float, since: float | None = None) -> None:
        """Gives a wrong reaction time to show."""
        await asyncio.sleep(((since or now()) + leases * self.lease - now()) / 1000)
        self._check_processes()

    async def working(self, member: Member, *rules: str, after: Work | None = None) -> Work:
        return await self.until(
            lambda: member.work if member.work is not after else None,
            f"{member.name} did not print 'start' and 'job'" + (" again" if after else ""),
            *rules,
        )

    async def renewed(self, member: Member) -> Work:
        """Waits for the primary's next renewal. A fault right then has the longest failover."""
        work = await self.working(member)
        renewals = member.record.renewals[member.record.roles.session_id]
        count = len(renewals)
        await self.until(lambda: len(renewals) > count or work.end < now(), "no heartbeat came")
        self.expect_running(work, "before any fault")
        return work

    def expect_running(self, work: Work, when: str, *rules: str) -> None:
        if work.end < now():
            self.fail(f"the work under term {work.term} stopped {when}", *rules, certain=False)
            raise Abandoned

    async def expect_forced_end(self, member: Member, work: Work) -> None:
        """Judges the end of work that hangs, and leaves only the time of its lease to `judge`."""
        deadline = member.record.deadline(work.term)
        # The kit learns of an exit a few turns of its event loop later, and a turn can stall. So
        # the work counts only for as long as it has certainly run.
        turns = [now()] * 3
        while not member.ended_by_force and turns[-3] < deadline + self.lease / 5:
            turns.append(now())
            await asyncio.sleep(0.005)
        end = min(work.end, turns[-3])
        if end > deadline:
            text = f"still worked {end - deadline:.0f} ms after its deadline"
            self.fail(f"{member.name}, under term {work.term}, {text}", "13", certain=False)
        work.end = min(end, deadline)

    async def freeze(self, member: Member) -> None:
        """Stops it just before a job is due, so that this job precedes its timers when it wakes."""
        if work := member.work:
            await asyncio.sleep((work.jobs[-1] - 3 - now()) % JOB_INTERVAL_MS / 1000)
        member.send_signal(signal.SIGSTOP)

    async def takeover(self, successor: Member) -> None:
        """Call it right after the fault."""
        since = now()
        self.outcome.failover_ms = round((await self.working(successor)).start - since)

    async def send(self, member: Member, **kind: Any) -> None:
        await self.until(lambda: member.relay.has_stream, f"{member.name} opened no stream", "A1")
        await member.relay.send(**kind)

    async def close(self) -> None:
        for member in self.members:
            member.send_signal(signal.SIGKILL)
        for member in self.members:
            await member.close()
            used = set(member.record.request_ids)
            if shared := used & self.client.request_ids:
                self.fail(f"two processes used the request id {min(shared)!r}", "16")
            self.client.request_ids |= used

    def _check_processes(self) -> None:
        for member in self.members:
            if member.bad_output:
                raise BadExecutable(f"{self.client.name} {member.bad_output}")
            if member.exited and not (member.may_exit and member.relay.contacted):
                rules = ["15"] if member.ended_by_force and member.relay.cut else []
                self.fail(f"{member.name} {member.describe_exit()}", *rules, certain=False)
                raise Abandoned
            if self.needs_stream and member.relay.unary:
                raise Abandoned
