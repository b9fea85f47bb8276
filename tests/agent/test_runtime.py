"""One agent with several members: they share a connection, but fail independently."""

import asyncio
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from click.testing import CliRunner

from coord.agent.cli import agent
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from tools.polling import eventually

pytestmark = pytest.mark.slow

MEMBER = """
[[member]]
group = "{group}"
id = "{id}"
[member.process]
command = "sleep 1000"
run = "primary"
restarts = 0
"""


def connections(pid: int) -> set[str]:
    """The inodes of a process's TCP connections. The kernel may skip or repeat a row of its table
    while other connections change."""
    open_files = []
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            open_files.append(os.readlink(file))
    tables = [Path(f"/proc/{pid}/net/{kind}").read_text() for kind in ("tcp", "tcp6")]
    rows = [line.split() for table in tables for line in table.splitlines()[1:]]
    return {row[9] for row in rows if row[3] == "01" and f"socket:[{row[9]}]" in open_files}


async def streams(endpoint: str) -> int:
    """The number of member streams on the only node."""
    async with grpc.aio.insecure_channel(endpoint) as channel:
        ask = admin_pb2_grpc.AdminServiceStub(channel).GetStatus
        now = (await ask(admin_pb2.GetStatusRequest())).header.applied_index

        async def report() -> Any:
            (node,) = (await ask(admin_pb2.GetStatusRequest())).nodes
            return node if node.applied_index >= now else None  # Otherwise it is stale.

        return int((await eventually(report)).streams)


async def test_a_failing_member_does_not_affect_the_others(agent_group: Any, cluster: Any) -> None:
    async with agent_group() as agents:
        groups = [agents.group, cluster.group("60s"), cluster.group("60s")]
        members = "".join(MEMBER.format(group=group, id="a") for group in (*groups, "nowhere"))
        running = await agents.start("host", '[agent]\nstate = "state"\n' + members)

        async def roles(*wanted: str) -> dict[str, Any]:
            state = await running.status()
            actual = tuple(one["role"] for one in state.get("members", ()))
            return state if actual == (*wanted, "none") else {}

        async def informed() -> dict[str, Any]:
            state = await roles("primary", "primary", "primary")
            return state if state and state["members"][3]["trouble"] else {}

        before = await eventually(informed)
        assert len(await eventually(lambda: connections(before["agent"]))) == 1
        crashing, unguarded, unaffected, lost = before["members"]
        assert "nowhere" in lost["trouble"]
        assert await streams(agents.endpoints[0]) == 1
        successor = await agents.agent("b", "", "sleep", "1000")
        await successor.until(role="standby")
        os.kill(crashing["pid"], signal.SIGKILL)
        os.kill(unguarded["guardian"], signal.SIGKILL)
        await successor.until(role="primary")

        async def settled() -> dict[str, Any]:
            state = await roles("standby", "primary", "primary")
            return state if state and state["members"][1]["pid"] else {}

        after = await eventually(settled)
        assert after["agent"] == before["agent"]
        assert after["members"][1]["pid"] != unguarded["pid"]
        assert after["members"][2] | {"lease_left_ms": 0} == unaffected | {"lease_left_ms": 0}

        codes = [await exit_code(running, "status", f"{group}/a") for group in groups]
        assert codes == [0, 8, 8]
        assert await exit_code(running, "status") == 7
        assert await exit_code(running, "status", "no/body") == 2


async def test_a_drill_affects_only_its_target_member(
    agent_group: Any, cluster: Any, is_alive: Any
) -> None:
    async with agent_group() as agents:
        groups = [cluster.group("2s"), agents.group, cluster.group("60s")]

        async def start(name: str, role: str) -> Any:
            members = "".join(MEMBER.format(group=group, id=name) for group in groups)
            members = members.replace("[member.", "drillable = true\n[member.")
            running = await agents.start(name, f'[agent]\nstate = "state"\n{members}')
            for group in groups:
                await member(running, group, role)
            return running

        async def member(running: Any, group: str, role: str) -> dict[str, Any]:
            """Waits until the member has this role, and returns its status."""

            async def find() -> dict[str, Any]:
                members = (await running.status()).get("members", [])
                return next((m for m in members if (m["group"], m["role"]) == (group, role)), {})

            found: dict[str, Any] = await eventually(find)
            return found

        here, there = await start("a", "primary"), await start("b", "standby")
        hit = [await member(here, group, "primary") for group in groups]
        unaffected = hit.pop()
        async with grpc.aio.insecure_channel(agents.endpoints[0]) as channel:
            drill = admin_pb2_grpc.AdminServiceStub(channel).RunDrill
            for before, kind in zip(hit, ("freeze", "crash"), strict=True):
                call = drill(admin_pb2.RunDrillRequest(group=before["group"], kind=kind))
                await member(there, before["group"], "primary")
                call.cancel()  # It would watch the new primary for a whole lease.
                assert not is_alive(before["pid"])
                await member(here, before["group"], "standby")
        after = await member(here, unaffected["group"], "primary")
        assert (after["pid"], after["term"]) == (unaffected["pid"], unaffected["term"])


async def exit_code(running: Any, *arguments: str) -> int:
    """Runs `coord-agent` and returns its exit code."""
    arguments = ("--config", str(running.folder / "agent.toml"), *arguments)
    result = await asyncio.to_thread(CliRunner().invoke, agent, arguments, obj=())
    return result.exit_code


async def test_a_reload_reads_the_file_again_and_keeps_the_programs_running(
    agent_group: Any,
) -> None:
    async with agent_group() as agents:
        first = '[agent]\nstate = "state"\n' + MEMBER.format(group=agents.group, id="a")
        running = await agents.start("host", first)
        before = await running.until(role="primary")
        config = running.folder / "agent.toml"

        config.write_text(first + "nonsense = 1\n")
        assert await exit_code(running, "reload") == 1
        assert (await running.status())["agent"] == before["agent"]

        config.write_text(first + MEMBER.format(group=agents.group, id="b"))
        assert await exit_code(running, "reload") == 0
        after = (await eventually(lambda: _both(running)))["members"]
        assert (after[0]["pid"], after[0]["term"]) == (before["pid"], before["term"])

        # A member that was removed from the file stops, and the other one is promoted.
        config.write_text('[agent]\nstate = "state"\n' + MEMBER.format(group=agents.group, id="b"))
        assert await exit_code(running, "reload") == 0
        assert (await running.until(role="primary"))["member"] == "b"


async def _both(running: Any) -> dict[str, Any]:
    state: dict[str, Any] = await running.status()
    roles = [one["role"] for one in state.get("members", ())]
    return state if roles == ["primary", "standby"] else {}
