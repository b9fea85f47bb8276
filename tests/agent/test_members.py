"""One agent with several members: they share a connection, and no trouble."""

import asyncio
import os
import signal
from pathlib import Path
from typing import Any

import grpc.aio
from click.testing import CliRunner

from coord.agent.cli import agent
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from tests.agent.conftest import eventually

MEMBER = """
[[member]]
group = "{group}"
id = "{id}"
[member.process]
command = "sleep 1000"
run = "primary"
restarts = 0
"""


def connections(pid: int) -> list[str]:
    """Where a process's TCP connections lead to."""
    open_files = [os.readlink(file) for file in Path(f"/proc/{pid}/fd").iterdir()]
    tables = [Path(f"/proc/{pid}/net/{kind}").read_text() for kind in ("tcp", "tcp6")]
    rows = [line.split() for table in tables for line in table.splitlines()[1:]]
    return [row[2] for row in rows if row[3] == "01" and f"socket:[{row[9]}]" in open_files]


async def streams(endpoint: str) -> int:
    """How many the only node has with members."""
    async with grpc.aio.insecure_channel(endpoint) as channel:
        ask = admin_pb2_grpc.AdminServiceStub(channel).GetStatus
        now = (await ask(admin_pb2.GetStatusRequest())).header.applied_index

        async def report() -> Any:
            (node,) = (await ask(admin_pb2.GetStatusRequest())).nodes
            return node if node.applied_index >= now else None  # Else it is from before.

        return int((await eventually(report)).streams)


async def test_one_member_s_trouble_is_not_the_others(stage: Any, cluster: Any, until: Any) -> None:
    async with stage() as world:
        groups = [world.group, cluster.group("60s"), cluster.group("60s")]
        members = "".join(MEMBER.format(group=group, id="a") for group in (*groups, "nowhere"))
        kept = await world.start("host", '[agent]\nstate = "state"\n' + members)

        async def roles(*wanted: str) -> dict[str, Any]:
            state = await kept.status()
            told = tuple(one["role"] for one in state.get("members", ()))
            return state if told == (*wanted, "none") else {}

        before = await until(lambda: roles("primary", "primary", "primary"))
        assert len(connections(before["agent"])) == 1
        crashing, unguarded, calm, lost = before["members"]
        assert "nowhere" in lost["trouble"]
        assert await streams(world.endpoints[0]) == 1
        heir = await world.agent("b", "", "sleep", "1000")
        await heir.until(role="standby")
        os.kill(crashing["pid"], signal.SIGKILL)
        os.kill(unguarded["guardian"], signal.SIGKILL)
        await heir.until(role="primary")

        async def settled() -> dict[str, Any]:
            state = await roles("standby", "primary", "primary")
            return state if state and state["members"][1]["pid"] else {}

        after = await eventually(settled)
        assert after["agent"] == before["agent"]
        assert after["members"][1]["pid"] != unguarded["pid"]
        assert after["members"][2] | {"lease_left_ms": 0} == calm | {"lease_left_ms": 0}

        codes = [await code(kept, "status", f"{group}/a") for group in groups]
        assert codes == [0, 8, 8]
        assert await code(kept, "status") == 7
        assert await code(kept, "status", "no/body") == 2


async def test_a_drill_hits_the_member_it_is_meant_for_and_no_other(
    stage: Any, cluster: Any, until: Any, lives: Any
) -> None:
    async with stage() as world:
        groups = [cluster.group("2s"), world.group, cluster.group("60s")]

        async def start(name: str, role: str) -> Any:
            members = "".join(MEMBER.format(group=group, id=name) for group in groups)
            members = members.replace("[member.", "drillable = true\n[member.")
            kept = await world.start(name, f'[agent]\nstate = "state"\n{members}')
            for group in groups:
                await member(kept, group, role)
            return kept

        async def member(kept: Any, group: str, role: str) -> dict[str, Any]:
            """Its status, once it has this role."""

            async def look() -> dict[str, Any]:
                members = (await kept.status()).get("members", [])
                return next((m for m in members if (m["group"], m["role"]) == (group, role)), {})

            found: dict[str, Any] = await until(look)
            return found

        here, there = await start("a", "primary"), await start("b", "standby")
        hit = [await member(here, group, "primary") for group in groups]
        calm = hit.pop()
        async with grpc.aio.insecure_channel(world.endpoints[0]) as channel:
            drill = admin_pb2_grpc.AdminServiceStub(channel).RunDrill
            for before, kind in zip(hit, ("freeze", "crash"), strict=True):
                call = drill(admin_pb2.RunDrillRequest(group=before["group"], kind=kind))
                await member(there, before["group"], "primary")
                call.cancel()  # It would watch the new primary for a whole lease.
                assert not lives(before["pid"])
                await member(here, before["group"], "standby")
        after = await member(here, calm["group"], "primary")
        assert (after["pid"], after["term"]) == (calm["pid"], calm["term"])


async def code(kept: Any, *words: str) -> int:
    """What `coord-agent` ends with."""
    words = ("--config", str(kept.folder / "agent.toml"), *words)
    result = await asyncio.to_thread(CliRunner().invoke, agent, words, obj=())
    return result.exit_code


async def test_a_reload_brings_the_file_as_it_is_and_keeps_programs(stage: Any, until: Any) -> None:
    async with stage() as world:
        first = '[agent]\nstate = "state"\n' + MEMBER.format(group=world.group, id="a")
        kept = await world.start("host", first)
        before = await kept.until(role="primary")
        config = kept.folder / "agent.toml"

        config.write_text(first + "nonsense = 1\n")
        assert await code(kept, "reload") == 1
        assert (await kept.status())["agent"] == before["agent"]

        config.write_text(first + MEMBER.format(group=world.group, id="b"))
        assert await code(kept, "reload") == 0
        after = (await until(lambda: _both(kept)))["members"]
        assert (after[0]["pid"], after[0]["term"]) == (before["pid"], before["term"])

        # One that is no longer in the file ends, and its role goes to the other.
        config.write_text('[agent]\nstate = "state"\n' + MEMBER.format(group=world.group, id="b"))
        assert await code(kept, "reload") == 0
        assert (await kept.until(role="primary"))["member"] == "b"


async def _both(kept: Any) -> dict[str, Any]:
    state: dict[str, Any] = await kept.status()
    roles = [one["role"] for one in state.get("members", ())]
    return state if roles == ["primary", "standby"] else {}
