"""Runs scenarios. Those that leave the nodes alone run at the same time."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path

from tools.conformance.clients import Client
from tools.conformance.errors import BadExecutable
from tools.conformance.judge import Outcome, judge
from tools.conformance.nodes import Nodes, administer
from tools.conformance.scenarios import SCENARIOS, Scenario, join_at
from tools.conformance.trial import Abandoned, Trial

LEASE_MS = 3000
BUSY_LEASES_MS = (LEASE_MS, 2 * LEASE_MS, 4 * LEASE_MS)
FAILOVER_SLACK_MS = 500
AT_ONCE = 10
STARTS_AT_ONCE = 2


class Runner:
    def __init__(
        self, clients: Sequence[Client], nodes: Nodes, folder: Path, *, busy_host: bool
    ) -> None:
        self.outcomes: dict[Client, list[Outcome]] = {client: [] for client in clients}
        self.repeated: dict[Client, list[Outcome]] = {client: [] for client in clients}
        """On a busy host: the attempts that do not count, because a longer lease was tried."""
        self._clients, self._nodes, self._folder = clients, nodes, folder
        self._busy_host = busy_host
        self._numbers = count(1)
        self._starting = asyncio.Semaphore(STARTS_AT_ONCE)
        self._running = asyncio.Semaphore(AT_ONCE)

    async def check_contract(self) -> None:
        """Raises BadExecutable for one that does not even work without a fault."""
        for trial in await self._attempt("start", Scenario(Trial.primary), self._clients, 10_000):
            if not trial.outcome.complete:
                raise BadExecutable(f"{trial.client.name}: member {trial.outcome.findings[0].text}")
            trial.client.features = trial.members[0].features

    async def round(self, names: Sequence[str]) -> None:
        async with asyncio.TaskGroup() as tasks:
            for name in names:
                for client in () if SCENARIOS[name].node_fault else self._clients:
                    if SCENARIOS[name].feature in (None, *client.features):
                        tasks.create_task(self._run(name, [client]))
                    else:
                        self.outcomes[client].append(Outcome(name, supported=False))
        for name in names:
            if SCENARIOS[name].node_fault:
                await self._run(name, self._clients)

    async def _run(self, name: str, clients: Sequence[Client]) -> None:
        leases = BUSY_LEASES_MS if self._busy_host else (LEASE_MS,)
        for lease in leases:
            async with self._running:
                trials = await self._attempt(name, SCENARIOS[name], clients, lease)
            again = []
            for trial in trials:
                findings = trial.outcome.findings
                if lease != leases[-1] and findings and not any(f.certain for f in findings):
                    again.append(trial.client)
                    self.repeated[trial.client].append(trial.outcome)
                else:
                    self.outcomes[trial.client].append(trial.outcome)
            if not (clients := again):
                return

    async def _attempt(
        self, name: str, scenario: Scenario, clients: Sequence[Client], lease: int
    ) -> list[Trial]:
        cluster = self._nodes.own
        trials = going = [self._trial(name, scenario, client, lease) for client in clients]
        async with AsyncExitStack() as stack:
            for trial in trials:
                stack.push_async_callback(trial.close)
                await trial.create_group(cluster)
            if scenario.node_fault:
                leader = await cluster.ready()
                going = await _step(partial(join_at, cluster.nodes[leader].api), trials)
                await scenario.node_fault(self._nodes, leader, lease / 1000)
                await cluster.ready()
            for trial in await _step(scenario.run, going):
                trial.outcome.complete = True
        for trial in trials:
            # Hundreds of groups without a primary would slow down the nodes' status.
            for owner, group in trial.groups:
                await administer(owner, "DeleteGroup", name=group)
            records = [member.record for member in trial.members]
            judge(records, trial.outcome, scenario.late_job)
            took, limit = trial.outcome.failover_ms, lease + FAILOVER_SLACK_MS
            if took > limit and not self._busy_host:
                trial.fail(f"the failover took {took} ms, more than {limit} ms", certain=False)
        return trials

    def _trial(self, name: str, scenario: Scenario, client: Client, lease: int) -> Trial:
        folder = self._folder / f"{name}-{next(self._numbers)}"
        folder.mkdir()
        outcome = Outcome(name, logs=str(folder))
        return Trial(
            client, self._nodes, folder, lease, outcome, self._starting, scenario.needs_stream
        )


async def _step(step: Callable[[Trial], Awaitable[object]], trials: list[Trial]) -> list[Trial]:
    """Runs it in all trials at once, and returns those that got through."""
    through = []

    async def run(trial: Trial) -> None:
        with suppress(Abandoned):
            await step(trial)
            through.append(trial)

    async with asyncio.TaskGroup() as tasks:
        for trial in trials:
            tasks.create_task(run(trial))
    return through
