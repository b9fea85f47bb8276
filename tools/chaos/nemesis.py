"""Inject faults and evaluate the run.

Faults affect at the same time as many nodes as the cluster tolerates, one member and one agent's
host. The nodes first get the faults of a minority, then those of all disks, and then all others.
The faults of failsafe mode follow, one at a time. `__main__` runs this module in private namespaces
and passes its options as one JSON argument.
"""

import argparse
import asyncio
import json
import random
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from itertools import cycle
from pathlib import Path
from typing import Any

from coord.errors import CoordError
from tools.chaos import bystanders, lock_users, rest
from tools.chaos.agents import AGENTS, TIMEOUT_S
from tools.chaos.catalog import REQUIREMENTS, AnyFault, select
from tools.chaos.checker import (
    Outage,
    Overlap,
    Span,
    count_program_term_regressions,
    count_term_regressions,
    find_gaps,
    longest_stall_ms,
    outages,
    program_overlaps,
)
from tools.chaos.databases import shortages
from tools.chaos.failsafe_faults import FailsafeFault, Subject, Trial
from tools.chaos.failsafe_groups import Agents, FailsafeGroup, Gateways
from tools.chaos.faults import CLUSTER_WIDE, EXEMPT_FROM_BOUND, Fault
from tools.chaos.healthy_terms import LostTerm, TermCheck, Trouble
from tools.chaos.served import ServedCheck
from tools.chaos.testbed import Testbed
from tools.harness.payments import GATEWAYS, LEASE_MS

CLEAN, VIOLATION, OUTAGE, NOT_STARTED, NO_FUSE = 100, 101, 102, 103, 104
"""Exit statuses that a crash of this process cannot produce."""
FAULT_DURATION_S = (0.5, 4.0)
"""The duration of a fault: from shorter than a lease to longer than any failover."""
LEASE_S = LEASE_MS / 1000
"""The pause between faults of one target. A returning node needs it before it can expire leases."""
LEADER_BIAS = 0.7
"""The probability that a single-host fault targets the leader or the primary."""
FAILSAFE_SHARE, STRICT_FAILSAFE_SHARE = 0.25, 0.5
"""The part of the time for the faults of failsafe mode, without and with --failsafe."""
MINORITY_SHARE = 0.45
"""The part of the nodes' time for the faults of a minority: in three minutes, one of each."""
MINORITY_LEASES, STRICT_MINORITY_LEASES = (1.4, 1.6), (0.5, 5.0)
"""The duration of such a fault in the bystanders' leases, without and with --minority."""
LONG_STORAGE_LEASES = (0.5, 7.5)
"""The same for a fault of all disks, in a run that has no other faults."""
STORAGE_SHARE = 0.18
"""The part of the nodes' remaining time for the faults of all disks."""


@dataclass(slots=True)
class Campaign:
    testbed: Testbed
    until_s: float
    quiet: bool
    limits: Mapping[str, rest.Usage]
    """What each kind of process may use at rest."""
    faults: Counter[str] = field(default_factory=Counter)
    injected_ns: list[int] = field(default_factory=list)
    exempt_spans: list[Span] = field(default_factory=list)
    troubles: list[Trouble] = field(default_factory=list)
    bystanders_until_ns: int = 0
    affected: set[str] = field(default_factory=set)
    """The hosts that have a fault now."""
    unrecovered: list[str] = field(default_factory=list)
    """What did not recover after its fault ended."""
    failsafe_missed: list[str] = field(default_factory=list)
    """Where a primary in failsafe mode did not continue, stop or hand over on time."""
    restless: list[str] = field(default_factory=list)
    """The processes that did not come back to rest."""
    started_ns: int = field(default_factory=time.monotonic_ns)

    def log_event(self, message: str) -> None:
        passed_s = (time.monotonic_ns() - self.started_ns) / 1e9
        line = f"{passed_s:7.2f} s  {message}"
        with (self.testbed.folder / "events.txt").open("a") as events:
            print(line, file=events)
        if not self.quiet:
            print(line, flush=True)

    async def check_rest(self, hosts: Sequence[str]) -> None:
        """For hosts that have recovered from their faults."""
        if not self.unrecovered:
            for process in await rest.find_restless(self.testbed, hosts, self.limits):
                self.log_event(f"not at rest: {process}")
                self.restless.append(process)

    async def inject_repeatedly(
        self,
        names: Sequence[str],
        faults: Mapping[str, Fault],
        rng: random.Random,
        *,
        once: bool = False,
    ) -> None:
        """Inject every fault once in random order, and repeat until the time is up."""
        while faults:
            for fault_name in rng.sample(list(faults), len(faults)):
                if time.monotonic() > self.until_s or self.unrecovered:
                    return
                try:
                    victim = await self._choose_victim(names, rng)
                except TimeoutError as error:
                    self.unrecovered.append(f"before {fault_name}: {error!r}")
                    return
                self.affected.add(victim)
                try:
                    await self._inject(fault_name, faults[fault_name], victim, rng)
                finally:
                    self.affected.discard(victim)
                await asyncio.sleep((0 if names == AGENTS else LEASE_S) + rng.random())
            if once:
                return

    async def _choose_victim(self, names: Sequence[str], rng: random.Random) -> str:
        """Always draw the same number of values, so that a seed's faults do not depend on who
        leads."""
        name, prefer_leader = rng.choice(names), rng.random() < LEADER_BIAS
        if names == AGENTS:
            # Only the primary runs a program. Many faults outlast a failover, so they also cover
            # the standby.
            name = await self.testbed.programs.primary()
        elif prefer_leader and names == self.testbed.nodes:
            name = await self.testbed.leader()
        elif prefer_leader and (primary := self.testbed.primary()):
            name = primary.gateway
        return (
            name if name not in self.affected else next(n for n in names if n not in self.affected)
        )

    async def _inject(self, fault_name: str, fault: Fault, victim: str, rng: random.Random) -> None:
        affected = "everywhere" if fault in CLUSTER_WIDE else victim
        self.log_event(f"{affected}: {fault_name}")
        self.faults[fault_name] += 1
        at_ns = time.monotonic_ns()
        if victim not in AGENTS:  # A fault of another group does not excuse a gateway outage.
            self.injected_ns.append(at_ns)
        if fault in EXEMPT_FROM_BOUND:
            # The end is filled in below.
            self.exempt_spans.append(Span(at_ns, sys.maxsize))
        try:
            async with fault(self.testbed, victim, rng):
                await asyncio.sleep(rng.uniform(*FAULT_DURATION_S))
            self.log_event(f"{affected}: {fault_name} is over")
            for name in self.testbed.nodes if fault in CLUSTER_WIDE else (victim,):
                await self.testbed.wait_for_recovery(name)
            self.log_event(f"{affected}: recovered")
        except (CoordError, TimeoutError) as error:
            self.unrecovered.append(f"{affected} after {fault_name}: {error!r}")
        if victim in self.testbed.nodes:
            nodes = self.testbed.nodes if fault in CLUSTER_WIDE else (victim,)
            self.troubles.append(Trouble(nodes, fault_name, Span(at_ns, time.monotonic_ns())))
        if fault in EXEMPT_FROM_BOUND:
            index = self.exempt_spans.index(Span(at_ns, sys.maxsize))
            self.exempt_spans[index] = Span(at_ns, time.monotonic_ns() + LEASE_MS * 1_000_000)

    async def inject_in_minority(
        self,
        faults: Mapping[str, Fault],
        until_s: float,
        leases: tuple[float, float],
        rng: random.Random,
    ) -> None:
        """As `inject_repeatedly`, but each fault hits as many nodes as leave a majority."""
        testbed, lease_s = self.testbed, self.testbed.bystander_lease_ms / 1000
        while faults:
            for fault_name in rng.sample(list(faults), len(faults)):
                if time.monotonic() > until_s or self.unrecovered:
                    return
                names = rng.sample(testbed.nodes, len(testbed.nodes))
                try:
                    if rng.random() < LEADER_BIAS:
                        names.sort(key=(await testbed.leader()).__ne__)
                    victims = tuple(names[: (len(names) - 1) // 2])
                    duration_s = rng.uniform(*leases) * lease_s
                    await self._trouble(victims, fault_name, faults[fault_name], duration_s, rng)
                except (CoordError, TimeoutError) as error:
                    self.unrecovered.append(f"after {fault_name}: {error!r}")
                # A lease that runs out during the next fault then began after this one.
                await asyncio.sleep(lease_s / 3)

    async def inject_in_storage(
        self, faults: Mapping[str, Fault], until_s: float, rng: random.Random, *, alone: bool
    ) -> None:
        """Each fault hits all nodes. If the run has these `alone`, none excuses a lost term."""
        lease_s = self.testbed.bystander_lease_ms / 1000
        for fault_name, fault in cycle(faults.items()):
            if time.monotonic() > until_s or self.unrecovered:
                return
            await asyncio.sleep(lease_s / 2)  # Nodes vouch only for a session that was renewed.
            duration_s = rng.uniform(*(LONG_STORAGE_LEASES if alone else MINORITY_LEASES)) * lease_s
            try:
                await self._trouble(self.testbed.nodes, fault_name, fault, duration_s, rng)
            except (CoordError, TimeoutError) as error:
                self.unrecovered.append(f"after {fault_name}: {error!r}")
            if alone:
                self.troubles[-1] = self.troubles[-1]._replace(excuses=False)

    async def _trouble(
        self,
        victims: tuple[str, ...],
        fault_name: str,
        fault: Fault,
        duration_s: float,
        rng: random.Random,
    ) -> None:
        """The failover bound does not apply, because it assumes fast disks and links."""
        affected, at_ns = " and ".join(victims), time.monotonic_ns()
        self.log_event(f"{affected}: {fault_name}")
        self.faults[fault_name] += 1
        try:
            async with AsyncExitStack() as stack:
                for victim in victims:
                    await stack.enter_async_context(fault(self.testbed, victim, rng))
                await asyncio.sleep(duration_s)
            self.log_event(f"{affected}: {fault_name} is over")
            for victim in victims:
                await self.testbed.wait_for_recovery(victim)
            self.log_event(f"{affected}: recovered")
        finally:
            self.troubles.append(Trouble(victims, fault_name, Span(at_ns, time.monotonic_ns())))
            self.exempt_spans.append(Span(at_ns, time.monotonic_ns() + LEASE_MS * 1_000_000))

    async def inject_in_failsafe(
        self,
        groups: Sequence[FailsafeGroup],
        faults: Mapping[str, FailsafeFault],
        rng: random.Random,
    ) -> None:
        """As `inject_repeatedly`. The failover bound does not apply."""
        since_ns, fault_name = time.monotonic_ns(), "turning it on"
        try:
            for group in groups:
                await group.turn_on()
            while True:
                for fault_name in rng.sample(list(faults), len(faults)):
                    await self._try_in_failsafe(groups, fault_name, faults[fault_name], rng)
                    if time.monotonic() > self.until_s:
                        return
        except (CoordError, TimeoutError) as error:
            self.unrecovered.append(f"failsafe mode after {fault_name}: {error!r}")
        finally:
            self.exempt_spans.append(Span(since_ns, sys.maxsize))

    async def _try_in_failsafe(
        self,
        groups: Sequence[FailsafeGroup],
        fault_name: str,
        fault: FailsafeFault,
        rng: random.Random,
    ) -> None:
        subjects, missed, since_ns = [], [], time.monotonic_ns()
        for group in groups:
            if reason := await group.why_not_ready():
                missed.append(f"{group.name} was not ready: {reason}")
            if (primary := await group.primary(TIMEOUT_S)) is None:
                raise TimeoutError(f"{group.name} has no primary before {fault_name}")
            standbys = [member for member in group.members if member != primary.member]
            subjects.append(Subject(group, primary, rng.choice(standbys)))
        self.log_event(f"failsafe: {fault_name}")
        self.faults[fault_name] += 1
        await fault(Trial(self.testbed, subjects, missed))
        # The router runs in this process, so a stall delays every promise.
        stall_ms = longest_stall_ms(self.testbed.stalls, since_ns)
        for miss in dict.fromkeys(missed):
            message = f"{miss} (the longest stall of this machine was {stall_ms} ms)"
            self.log_event(f"failsafe: {message}")
            self.failsafe_missed.append(f"{fault_name}: {message}")
        self.log_event(f"failsafe: {fault_name} is over")
        await self.testbed.leader()  # The nodes' start gets a timeout of its own.
        await self.testbed.wait_until_healthy()
        await self.testbed.wait_for_agents()
        self.log_event("failsafe: recovered")


def failsafe_groups(testbed: Testbed, agent: Path | None) -> list[FailsafeGroup]:
    """Another `coord-agent` than this checkout's may be too old for failsafe mode."""
    own_agent = agent == Path(sys.executable).with_name("coord-agent")
    return [Gateways(testbed), *([Agents(testbed)] if own_agent else [])]


async def verify_cluster(campaign: Campaign) -> bool:
    """Run `coordctl verify`: all nodes must hold the same state, and it must be valid. Nodes that
    cannot be compared count as not recovered."""
    status = await campaign.testbed.coordctl("verify", f"--wait={TIMEOUT_S}s")
    if status > 1:
        campaign.unrecovered.append(f"coordctl verify exited with {status}; see coordctl.log")
    return status != 1


async def inject_in_nodes(
    campaign: Campaign, faults: dict[str, dict[str, AnyFault]], args: argparse.Namespace
) -> None:
    nodes, left_s = campaign.testbed.nodes, campaign.until_s - time.monotonic()
    more_follow = faults["nodes"] or faults["storage"]
    await campaign.inject_in_minority(
        faults["minority"],
        campaign.until_s - ((1 - MINORITY_SHARE) * left_s if more_follow else 0),
        STRICT_MINORITY_LEASES if args.minority else MINORITY_LEASES,
        random.Random(f"{args.seed} minority"),
    )
    left_s = campaign.until_s - time.monotonic()
    await campaign.inject_in_storage(
        faults["storage"],
        campaign.until_s - ((1 - STORAGE_SHARE) * left_s if faults["nodes"] else 0),
        random.Random(f"{args.seed} storage"),
        alone=[target for target in faults if faults[target]] == ["storage"],
    )
    if faults["storage"] and faults["nodes"]:  # The next faults restart nodes.
        await campaign.check_rest(nodes)
    await asyncio.gather(
        *(
            campaign.inject_repeatedly(
                nodes, faults["nodes"], random.Random(f"{args.seed} nodes {n}")
            )
            for n in range((len(nodes) - 1) // 2)
        )
    )


async def inject_in_agents(
    campaign: Campaign, faults: dict[str, dict[str, AnyFault]], seed: int
) -> None:
    rng, more_follow = random.Random(f"{seed} programs"), bool(faults["agents"])
    await campaign.inject_repeatedly(AGENTS, faults["programs"], rng, once=more_follow)
    await campaign.inject_repeatedly(AGENTS, faults["agents"], random.Random(f"{seed} agents"))


def check_terms(campaign: Campaign, *, strict: bool) -> tuple[list[LostTerm], float]:
    """Return the terms that bystanders should have kept, and the primary-seconds checked."""
    testbed, end_ns = campaign.testbed, campaign.bystanders_until_ns
    if not end_ns:
        return [], 0
    stalls = [] if strict else [testbed.stalls, bystanders.read_stalls(testbed.bystander_output)]
    check = TermCheck(len(testbed.nodes), testbed.bystander_lease_ms, campaign.troubles, stalls)
    claims = bystanders.read_all_claims(testbed.bystander_output)
    return check.lost_terms(claims, end_ns), check.checked_s(
        claims, Span(campaign.started_ns, end_ns)
    )


async def inject(
    campaign: Campaign,
    groups: Sequence[FailsafeGroup],
    faults: dict[str, dict[str, AnyFault]],
    args: argparse.Namespace,
    served: asyncio.Task[None],
) -> None:
    """Injects faults until the time is up, then waits for everything to recover. `served` is
    cancelled before the callers stop."""
    testbed, seed = campaign.testbed, args.seed
    failsafe_s = (STRICT_FAILSAFE_SHARE if args.failsafe else FAILSAFE_SHARE) * args.minutes * 60
    if faults["failsafe"]:
        campaign.until_s -= failsafe_s
    await asyncio.gather(
        inject_in_nodes(campaign, faults, args),
        campaign.inject_repeatedly(GATEWAYS, faults["members"], random.Random(f"{seed} members")),
        inject_in_agents(campaign, faults, seed),
    )
    try:
        await testbed.wait_until_healthy()
        campaign.bystanders_until_ns = await testbed.stop_bystanders()
        if not campaign.unrecovered:
            await testbed.wait_for_agents()
        await campaign.check_rest(testbed.coord_hosts)
        if faults["failsafe"] and not campaign.unrecovered:
            # Counted from now, or a slow recovery would leave a short run without this phase.
            campaign.until_s, rng = time.monotonic() + failsafe_s, random.Random(f"{seed} failsafe")
            await campaign.inject_in_failsafe(groups, faults["failsafe"], rng)
            await campaign.check_rest(testbed.coord_hosts)
        served.cancel()
        await testbed.stop_clients()
        await testbed.wait_for_locks()
    except (CoordError, TimeoutError) as error:
        campaign.unrecovered.append(f"the end: {error!r}")
    for host in await testbed.stop_lock_users():
        campaign.unrecovered.append(f"a user of locks has exited; see {host}-locks.log")


async def inject_in_databases(
    campaign: Campaign, faults: dict[str, AnyFault], seed: int, result: dict[str, Any]
) -> None:
    """Runs when the testbed has stopped, and adds to its `result`."""
    rng = random.Random(f"{seed} databases")
    found = await shortages.run(faults, campaign.testbed.folder, rng, campaign.log_event)
    campaign.unrecovered += found.unrecovered
    result["by_fault"] |= found.faults
    result["faults"] += found.faults.total()
    result["database_payments"] = found.payments
    result["lost"] += found.lost
    result["overlaps"] += found.overlaps
    result["outages"] += len(found.unrecovered)


async def run(args: argparse.Namespace) -> int:
    seed = args.seed
    agent = None if args.no_agents else Path(args.agent)
    lease_ms = bystanders.STRICT_LEASE_MS if args.minority else bystanders.LEASE_MS
    testbed = Testbed(Path(args.folder), seed, args.nodes, agent, lease_ms)
    selected = select(args.only, args.skip, [] if agent else ["agents"])
    if "disks" in testbed.unavailable and any(
        REQUIREMENTS["disks"] & names.keys() for names in selected.values()
    ):
        print(
            f"chaos {testbed.unavailable['disks']}\nNothing was tested. "
            "Give it access to /dev/fuse, or run it with --skip disks.",
            file=sys.stderr,
        )
        return NO_FUSE
    if selected["databases"] and (reason := shortages.why_unavailable()):
        testbed.unavailable["databases"] = reason
    async with testbed:
        tasks = [
            asyncio.create_task(testbed.record_stalls()),
            asyncio.create_task(testbed.supervise()),
        ]
        tasks += [
            asyncio.create_task(testbed.supervise_agent(name)) for name in testbed.agent_names
        ]
        groups = failsafe_groups(testbed, agent)
        try:
            faults = select(args.only, args.skip, list(testbed.unavailable))
            await asyncio.gather(
                testbed.wait_for_agents(), testbed.start_bystanders(), testbed.start_lock_users()
            )
            for group in groups if args.failsafe else ():
                await group.turn_on()
                if reason := await group.why_not_ready():
                    raise TimeoutError(f"{group.name} is not ready for an outage: {reason}")
        except (ValueError, TimeoutError, CoordError) as error:
            print(f"chaos cannot start: {error}", file=sys.stderr)
            for task in tasks:
                task.cancel()
            return NOT_STARTED
        await testbed.start_clients()
        served = ServedCheck()
        tasks.append(asyncio.create_task(served.run(testbed)))
        before = await rest.measure(testbed, testbed.coord_hosts)
        campaign = Campaign(
            testbed, time.monotonic() + args.minutes * 60, args.json, rest.find_limits(before)
        )
        for part, reason in testbed.unavailable.items():
            campaign.log_event(f"skipping the faults that need {part}: {reason}")
        await inject(campaign, groups, faults, args, served=tasks[-1])
        ended_ns = time.monotonic_ns()
        agreed = campaign.unrecovered or await verify_cluster(campaign)
        for task in tasks:
            task.cancel()
        for host in testbed.agents.values():
            await host.kill()
        runs = testbed.programs.runs()
        overlapping = program_overlaps(runs)
        claims = testbed.claims().values()
        # In failsafe mode, members get a lease to reconnect, and a promise lasts another.
        bound_ms = testbed.bound_ms + (2 * LEASE_MS if args.failsafe else 0)
        late = campaign.failsafe_missed if args.failsafe else []
        found = outages(
            find_gaps(claims, Span(campaign.started_ns, ended_ns)),
            campaign.injected_ns,
            campaign.exempt_spans,
            testbed.stalls,
            bound_ms,
        )
        accounts = testbed.accounts()
        lost_terms, checked_s = check_terms(campaign, strict=args.minority)
        locks = lock_users.check(testbed.lock_output)
        result: dict[str, Any] = {
            "seed": seed,
            "nodes": args.nodes,
            "seconds": round((ended_ns - campaign.started_ns) / 1e9, 1),
            "faults": campaign.faults.total(),
            "overlaps": testbed.overlaps() + len(overlapping) + locks.overlaps,
            "lost": accounts.lost,
            "duplicated": accounts.duplicated,
            "terms_back": count_term_regressions(claims, testbed.ledger_terms())
            + count_program_term_regressions(runs)
            + locks.terms_back,
            "nodes_disagree": int(not agreed),
            "outages": sum(outage.too_long for outage in found)
            + len(campaign.unrecovered)
            + len(late),
            "healthy_terms_lost": len(lost_terms),
            "healthy_primary_s": round(checked_s),
            "not_at_rest": len(campaign.restless),
            "ok_but_not_serving": len(served.failures),
            "called_ok": dict(served.checked),
            "payments": accounts.acknowledged,
            "terms": len({claim.term for own in claims for claim in own}),
            "program_runs": len(runs),
            "program_terms": len({run.term for run in runs}),
            "program_overlaps": len(overlapping),
            "lock_uses": locks.uses,
            "lock_overlaps": locks.overlaps,
            "bound_ms": bound_ms,
            "longest_outage_ms": round(max((outage.span.ms for outage in found), default=0)),
            "machine_late_ms": round(sum(stall.late_ms for stall in testbed.stalls)),
            "by_fault": dict(sorted(campaign.faults.items())),
            "failsafe_missed": campaign.failsafe_missed,
            "left_out": testbed.unavailable,
            "not_recovered": campaign.unrecovered,
        }
    if faults["databases"] and not campaign.unrecovered:
        await inject_in_databases(campaign, faults["databases"], seed, result)
    for message in campaign.unrecovered:
        campaign.log_event(f"did not recover: {message}")
    for message in served.failures:
        campaign.log_event(message)
    log_failures(campaign, found, overlapping)
    for lost in lost_terms:
        at_s = (lost.at_ns - campaign.started_ns) / 1e9
        campaign.log_event(
            f"{lost.member} lost term {lost.term} at {at_s:.2f} s although a majority was "
            f"healthy: {'; '.join(lost.faults) or 'no node had a fault'}"
        )
    print(json.dumps(result) if args.json else format_table(result), flush=True)
    if any(
        result[key] for key in ("overlaps", "lost", "duplicated", "terms_back", "nodes_disagree")
    ):
        return VIOLATION
    failed = result["outages"] or lost_terms or campaign.restless or served.failures
    return OUTAGE if failed else CLEAN


def log_failures(campaign: Campaign, found: Sequence[Outage], overlaps: Sequence[Overlap]) -> None:
    for overlap in overlaps:
        since_s = (overlap.span.from_ns - campaign.started_ns) / 1e9
        both = " and ".join(f"{run.member} (term {run.term})" for run in overlap)
        campaign.log_event(
            f"two programs for {overlap.span.ms:.0f} ms from {since_s:.2f} s on: {both}"
        )
    for outage in found:
        if outage.too_long:
            since_s = (outage.span.from_ns - campaign.started_ns) / 1e9
            campaign.log_event(
                f"no primary for {outage.span.ms:.0f} ms from {since_s:.2f} s on, "
                f"the limit is {outage.allowed_ms:.0f} ms"
            )


def format_table(result: dict[str, object]) -> str:
    return "\n" + "\n".join(
        f"{name.replace('_', ' '):<20}{value:>10}"
        for name, value in result.items()
        if not isinstance(value, dict | list)
    )


if __name__ == "__main__":
    sys.exit(asyncio.run(run(argparse.Namespace(**json.loads(sys.argv[1])))))
