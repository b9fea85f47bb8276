"""Agents with real programs on a real cluster, and what happens when anything of it is killed."""

import asyncio
import os
import signal
import sys
from pathlib import Path
from typing import Any

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from tests.agent.test_survival import children

PRIMARY_ONLY = '[process]\nrun = "primary"\n'


async def test_a_crashed_program_is_back_under_its_term_and_moves_beyond_the_budget(
    stage: Any, until: Any, lives: Any
) -> None:
    async with stage() as world:
        first = await world.agent("a", PRIMARY_ONLY + "restarts = 1\n")
        before = await first.until(role="primary")
        second = await world.agent("b", PRIMARY_ONLY)
        await second.until(role="standby")

        os.kill(before["pid"], signal.SIGKILL)
        again = await until(lambda: _other_pid(first, before["pid"]))
        assert again["term"] == before["term"]

        os.kill(again["pid"], signal.SIGKILL)
        after = await second.until(role="primary")  # Long before a lease of a minute ends.
        assert after["term"] > before["term"]
        assert "1 restarts in place are used up" in first.log()

        # The whole agent: the guardian ends the program, and says so.
        second.process.kill()
        heir = await first.until(role="primary")
        assert heir["term"] > after["term"]
        assert not lives(after["pid"])
    world.check()


async def _other_pid(kept: Any, pid: int) -> Any:
    state = await kept.status()
    return state if state.get("pid") not in (None, pid) and state["role"] == "primary" else None


@pytest.mark.parametrize("alone", [False, True], ids=["replaced", "alone"])
async def test_a_frozen_agent_s_program_is_dead_before_its_lease_ends(
    stage: Any, until: Any, lives: Any, alone: bool
) -> None:
    async with stage("2s") as world:
        frozen = await world.agent("a", PRIMARY_ONLY)
        before = await frozen.until(role="primary")
        other = await world.agent("b", PRIMARY_ONLY)
        await other.until(role="standby")
        waiting = children(before["agent"]) if alone else []  # To go on in its place.
        for pid in (*waiting, before["agent"]):
            os.kill(pid, signal.SIGSTOP)
        await other.until(role="primary")
        assert not lives(before["pid"])
        for pid in waiting:
            os.kill(pid, signal.SIGCONT)
        after = await frozen.until(role="standby")
        assert after["agent"] != before["agent"]
    world.check()


async def test_a_cluster_out_of_reach_stops_the_program_in_time_and_its_return_starts_it(
    cluster: Any, stage: Any, until: Any, lives: Any
) -> None:
    async with stage("2s") as world:
        kept = await world.agent("a", PRIMARY_ONLY)
        before = await kept.until(role="primary")
        cluster.stop()
        await until(lambda: "the lease ran out" in kept.log())
        assert not lives(before["pid"])
        assert kept.log().index("stopping the program") < kept.log().index("the lease ran out")
        cluster.start()
        await kept.until(role="primary")


async def test_hooks_hear_of_each_role_and_one_that_hangs_costs_the_role(
    tmp_path: Path, stage: Any, until: Any
) -> None:
    note = tmp_path / "notes"
    write = f"sh -c 'echo $COORD_MEMBER $COORD_ROLE $COORD_TERM $COORD_PRIMARY >> {note}'"
    hooks = "[hooks]\n" + "".join(
        f'on_{change} = "{write}"\n' for change in ("promote", "demote", "standby")
    )
    hanging = '[hooks]\non_promote = "sleep 1000"\ntimeout = "200ms"\n'
    async with stage() as world:
        slow = await world.agent("a", hanging, "sleep", "1000")
        await until(lambda: "on_promote failed" in slow.log())
        assert "no end within 200 ms" in slow.log()
        good = await world.agent("b", hooks, "sleep", "1000")
        state = await good.until(role="primary")
        async with coord.Client(world.endpoints) as client:
            primary = await client.primary(world.group)
            assert primary is not None
            assert (primary.member, primary.term) == ("b", state["term"])
        good.process.terminate()
        assert await good.process.wait() == 0
        told = [line.split() for line in note.read_text().splitlines()]
        assert ["b", "primary", str(state["term"]), "b"] in told
        assert ["b", "standby", str(state["term"]), "b"] in told


async def test_two_agents_are_never_one_member(stage: Any, until: Any) -> None:
    async with stage() as world:
        first = await world.agent("a", PRIMARY_ONLY)
        await first.until(role="primary")

        same_folder = await world.agent("a", PRIMARY_ONLY)
        assert await same_folder.process.wait() == 1
        assert "another agent (process" in same_folder.log()

        elsewhere = await world.agent("a", PRIMARY_ONLY, folder="elsewhere")
        await until(lambda: "live elsewhere" in elsewhere.log())
        state = await elsewhere.status()
        assert (state["role"], state["program"]) == ("none", "down")
        assert elsewhere.log().count("live elsewhere") == 1


async def test_the_status_is_an_exit_code_as_cluster_managers_expect(stage: Any) -> None:
    async with stage() as world:
        kept = await world.agent("a", PRIMARY_ONLY)
        await kept.until(role="primary")

        async def monitor(config: Path) -> int:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "coord.agent.main", "--config", str(config), "status"),
                stdout=asyncio.subprocess.DEVNULL,
            )
            return await process.wait()

        assert await monitor(kept.folder / "agent.toml") == 8
        kept.process.terminate()
        await kept.process.wait()
        assert await monitor(kept.folder / "agent.toml") == 7


async def test_an_agent_without_a_cluster_starts_nothing_and_can_be_stopped(
    stage: Any, until: Any
) -> None:
    async with stage() as world:
        world.endpoints = ["127.0.0.1:1"]
        kept = await world.agent("a", "")
        await until(lambda: "joining" in kept.log())
        kept.process.terminate()
        assert await kept.process.wait() == 0
        assert not world.book.exists()


async def test_a_crash_drill_is_a_crash_though_agents_come_back(stage: Any, lives: Any) -> None:
    async with stage() as world:
        first = await world.agent("a", PRIMARY_ONLY, drillable=True)
        before = await first.until(role="primary")
        second = await world.agent("b", PRIMARY_ONLY)
        await second.until(role="standby")
        async with grpc.aio.insecure_channel(world.endpoints[0]) as channel:
            admin = admin_pb2_grpc.AdminServiceStub(channel)
            drill = admin.RunDrill(admin_pb2.RunDrillRequest(group=world.group, kind="crash"))
            await second.until(role="primary")
            assert not lives(before["pid"])
            await first.until(role="standby")
            drill.cancel()  # It would watch the new primary for a whole lease.
    world.check()


async def test_a_program_that_started_while_nobody_was_primary_hears_of_the_same_one_again(
    stage: Any, until: Any, tmp_path: Path
) -> None:
    told = tmp_path / "told"
    told.touch()
    async with stage() as world:
        settings = (
            f'[member]\ngroup = "{world.group}"\nid = "b"\nnofailover = true\n'
            '[agent]\nstate = "state"\n[process]\nrun = "always"\n'
            f"[hooks]\non_standby = \"sh -c 'echo to:$COORD_PRIMARY >> {told}'\"\n"
        )
        async with coord.Member(world.group, "a", endpoints=world.endpoints):
            standby = await world.start("b", settings, "--", "sleep", "1000")
            await until(lambda: told.read_text().endswith("to:a\n"))
            pid = (await standby.until(role="standby"))["pid"]
        os.kill(pid, signal.SIGKILL)
        await until(lambda: told.read_text().endswith("to:\n"))
        async with coord.Member(world.group, "a", endpoints=world.endpoints):
            await until(lambda: told.read_text().endswith("to:a\n"))
