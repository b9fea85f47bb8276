"""Breaks things, as many nodes at a time as the cluster promises to survive, one member and one
agent's host, and judges what came of it.

chaos.py runs it in namespaces of its own, and passes its options as one JSON argument.
"""

import argparse
import asyncio
import json
import random
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from coord.daemon.local import spawn
from coord.errors import CoordError
from tools.chaos.agents import AGENTS
from tools.chaos.catalog import select
from tools.chaos.checker import (
    Outage,
    Overlap,
    Span,
    outages,
    program_overlaps,
    program_steps_back,
    steps_back,
    vacancies,
)
from tools.chaos.faults import EVERYWHERE, EXCUSES, Fault
from tools.chaos.testbed import Town
from tools.harness.payments import GATEWAYS, LEASE_MS

CLEAN, VIOLATION, OUTAGE, NOT_STARTED = 100, 101, 102, 103
"""Exit codes that no accident gives."""
HELD_S = (0.5, 4.0)
"""How long a fault lasts: shorter than a lease, and longer than any failover."""
LEASE_S = LEASE_MS / 1000
"""Between two faults of a kind: a node that was away needs it until it can judge members again."""
AT_THE_TOP = 0.7
"""How often it hits the leader, or the primary, if one host is to be hit."""


@dataclass(slots=True)
class Campaign:
    town: Town
    until_s: float
    quiet: bool
    faults: Counter[str] = field(default_factory=Counter)
    blows: list[int] = field(default_factory=list)
    excuses: list[Span] = field(default_factory=list)
    struck: set[str] = field(default_factory=set)
    """To whom something happens now."""
    stranded: list[str] = field(default_factory=list)
    """What had not come back long after its fault was over."""
    began_ns: int = field(default_factory=time.monotonic_ns)

    def tell(self, sentence: str) -> None:
        passed_s = (time.monotonic_ns() - self.began_ns) / 1e9
        line = f"{passed_s:7.2f} s  {sentence}"
        with (self.town.folder / "story.txt").open("a") as story:
            print(line, file=story)
        if not self.quiet:
            print(line, flush=True)

    async def trouble(
        self, names: Sequence[str], faults: Mapping[str, Fault], rng: random.Random
    ) -> None:
        """Every fault once, in some order, and again, until time is up."""
        while faults:
            for title in rng.sample(list(faults), len(faults)):
                if time.monotonic() > self.until_s or self.stranded:
                    return
                try:
                    victim = await self._victim(names, rng)
                except TimeoutError as error:
                    self.stranded.append(f"before {title}: {error!r}")
                    return
                self.struck.add(victim)
                try:
                    await self._strike(title, faults[title], victim, rng)
                finally:
                    self.struck.discard(victim)
                await asyncio.sleep((0 if names == AGENTS else LEASE_S) + rng.random())

    async def _victim(self, names: Sequence[str], rng: random.Random) -> str:
        """Draws always as often, so that a seed gives the same faults whoever leads."""
        name, at_the_top = rng.choice(names), rng.random() < AT_THE_TOP
        if names == AGENTS:
            # Only the primary runs a program. Many faults outlast a failover, so they also cover
            # the standby.
            name = await self.town.programs.primary()
        elif at_the_top and names == self.town.nodes:
            name = await self.town.leader()
        elif at_the_top and (reign := self.town.primary()):
            name = reign.gateway
        return name if name not in self.struck else next(n for n in names if n not in self.struck)

    async def _strike(self, title: str, fault: Fault, victim: str, rng: random.Random) -> None:
        struck = "everywhere" if fault in EVERYWHERE else victim
        self.tell(f"{struck}: {title}")
        self.faults[title] += 1
        at_ns = time.monotonic_ns()
        if victim not in AGENTS:  # A fault of another group does not excuse a gateway outage.
            self.blows.append(at_ns)
        if fault in EXCUSES:
            # Until it is over.
            self.excuses.append(Span(at_ns, sys.maxsize))
        try:
            async with fault(self.town, victim, rng):
                await asyncio.sleep(rng.uniform(*HELD_S))
            self.tell(f"{struck}: {title} is over")
            for name in self.town.nodes if fault in EVERYWHERE else (victim,):
                await self.town.back(name)
            self.tell(f"{struck}: back")
        except (CoordError, TimeoutError) as error:
            self.stranded.append(f"{struck} after {title}: {error!r}")
        if fault in EXCUSES:
            excused = self.excuses.index(Span(at_ns, sys.maxsize))
            self.excuses[excused] = Span(at_ns, time.monotonic_ns() + LEASE_MS * 1_000_000)


async def agree(town: Town) -> bool:
    """Whether all nodes hold the same state, and it keeps the rules, as `coordctl verify` says."""
    program = (sys.executable, "-m", "coord.cli.main", "verify", "--config")
    verify = await spawn(*program, str(town.cluster.config), log=town.folder / "verify.log")
    return await verify.wait() == 0


async def inject(
    campaign: Campaign, town: Town, faults: dict[str, dict[str, Fault]], seed: int
) -> None:
    """Injects faults until the time is up, then waits for everything to recover."""
    await asyncio.gather(
        *(
            campaign.trouble(town.nodes, faults["nodes"], random.Random(f"{seed} nodes {n}"))
            for n in range((len(town.nodes) - 1) // 2)
        ),
        campaign.trouble(GATEWAYS, faults["members"], random.Random(f"{seed} members")),
        campaign.trouble(AGENTS, faults["agents"], random.Random(f"{seed} agents")),
    )
    try:
        await town.complete()
        if not campaign.stranded:
            await town.agents_ready()
        await town.close_doors()
    except (CoordError, TimeoutError) as error:
        campaign.stranded.append(f"the end: {error!r}")


async def run(chosen: argparse.Namespace) -> int:
    seed = chosen.seed
    agent = None if chosen.no_agents else Path(chosen.agent)
    async with Town(Path(chosen.folder), seed, chosen.nodes, agent) as town:
        tasks = [asyncio.create_task(town.feel_the_pulse()), asyncio.create_task(town.manage())]
        tasks += [asyncio.create_task(town.manage_agent(name)) for name in town.agent_names]
        try:
            faults = select(chosen.only, chosen.skip, list(town.left_out))
            await town.agents_ready()
        except (ValueError, TimeoutError) as error:
            print(f"chaos cannot start: {error}", file=sys.stderr)
            for task in tasks:
                task.cancel()
            return NOT_STARTED
        await town.open_doors()
        campaign = Campaign(town, time.monotonic() + chosen.minutes * 60, quiet=chosen.json)
        for what, why in town.left_out.items():
            campaign.tell(f"nothing happens to {what}: {why}")
        await inject(campaign, town, faults, seed)
        ended_ns = time.monotonic_ns()
        agreed = campaign.stranded or await agree(town)
        for task in tasks:
            task.cancel()
        for host in town.agents.values():
            await host.kill()
        runs = town.programs.runs()
        overlapping = program_overlaps(runs)
        claims = town.claims().values()
        found = outages(
            vacancies(claims, Span(campaign.began_ns, ended_ns)),
            campaign.blows,
            campaign.excuses,
            town.stalls,
            town.bound_ms,
        )
        accounts = town.accounts()
        result = {
            "seed": seed,
            "nodes": chosen.nodes,
            "seconds": round((ended_ns - campaign.began_ns) / 1e9, 1),
            "faults": campaign.faults.total(),
            "overlaps": town.overlaps() + len(overlapping),
            "lost": accounts.lost,
            "duplicated": accounts.duplicated,
            "terms_back": steps_back(claims, town.terms_booked()) + program_steps_back(runs),
            "nodes_disagree": int(not agreed),
            "outages": sum(outage.too_long for outage in found) + len(campaign.stranded),
            "payments": accounts.acknowledged,
            "terms": len({claim.term for own in claims for claim in own}),
            "program_runs": len(runs),
            "program_terms": len({run.term for run in runs}),
            "program_overlaps": len(overlapping),
            "bound_ms": town.bound_ms,
            "longest_outage_ms": round(max((outage.span.ms for outage in found), default=0)),
            "machine_late_ms": round(sum(stall.late_ms for stall in town.stalls)),
            "by_fault": dict(sorted(campaign.faults.items())),
            "left_out": town.left_out,
            "not_recovered": campaign.stranded,
        }
    for sentence in campaign.stranded:
        campaign.tell(f"never came back: {sentence}")
    explain(campaign, found, overlapping)
    print(json.dumps(result) if chosen.json else table(result), flush=True)
    if any(
        result[key] for key in ("overlaps", "lost", "duplicated", "terms_back", "nodes_disagree")
    ):
        return VIOLATION
    return OUTAGE if result["outages"] else CLEAN


def explain(campaign: Campaign, found: Sequence[Outage], overlaps: Sequence[Overlap]) -> None:
    for overlap in overlaps:
        since_s = (overlap.span.from_ns - campaign.began_ns) / 1e9
        both = " and ".join(f"{run.member} (term {run.term})" for run in overlap)
        campaign.tell(f"two programs for {overlap.span.ms:.0f} ms from {since_s:.2f} s on: {both}")
    for outage in found:
        if outage.too_long:
            since_s = (outage.span.from_ns - campaign.began_ns) / 1e9
            campaign.tell(
                f"no primary for {outage.span.ms:.0f} ms from {since_s:.2f} s on, "
                f"allowed were {outage.allowed_ms:.0f} ms"
            )


def table(result: dict[str, object]) -> str:
    return "\n" + "\n".join(
        f"{name.replace('_', ' '):<20}{figure:>10}"
        for name, figure in result.items()
        if not isinstance(figure, dict | list)
    )


if __name__ == "__main__":
    sys.exit(asyncio.run(run(argparse.Namespace(**json.loads(sys.argv[1])))))
