"""An agent serves one slot, whatever it is granted."""

import asyncio

import pytest

from coord.agent.config.load import load
from coord.agent.drivers.hooks import HookDriver
from coord.agent.member.managed import ManagedMember
from coord.client.shared_connection import Multiplexer
from coord.system import SystemClock
from tests.support.agent.guardian import guarded
from tools.polling import eventually

pytestmark = pytest.mark.slow


async def test_a_second_slot_is_released_and_the_first_is_still_served(tmp_path, cluster):
    config = tmp_path / "agent.toml"
    config.write_text(
        f'[member]\ngroup = "{cluster.group("60s")}"\nid = "a"\nendpoints = {cluster.endpoints}\n'
        f'[agent]\nstate = "."\n[process]\nrun = "primary"\n'
    )
    (settings,) = load(config, ("sleep", "1000")).members
    clock, stop = SystemClock(), asyncio.Event()
    connection = Multiplexer(endpoints=cluster.endpoints, clock=clock)
    async with guarded(tmp_path) as (processes, _):
        hooks = HookDriver(settings.program, settings.hooks, processes)
        agent = ManagedMember(settings, hooks, processes, None, connection=connection, clock=clock)
        running = asyncio.create_task(agent.run(stop))
        try:
            await eventually(lambda: agent.status()["role"] == "primary")
            before, runner = agent.status(), agent._session.member.runner
            # As a node of the previous release does in a switchover.
            tracker, owned = runner.tracker, {0: before["term"], 1: 99}
            runner._run_actions(tracker.roles(clock.member_ms(), tracker.session, 1 << 40, owned))
            assert agent.status()["role"] == "primary"
            await eventually(lambda: tracker._releases.term(1))
            after = agent.status()
            assert (after["role"], after["slot"], after["pid"]) == ("primary", 0, before["pid"])
        finally:
            stop.set()
            await running
