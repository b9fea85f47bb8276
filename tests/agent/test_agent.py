"""Real agents and programs on a real cluster: crashes, freezes, hooks and drills."""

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
from tests.support.agent.guardian import SLOW_TO_STOP
from tests.support.processes import children
from tools.polling import eventually

pytestmark = pytest.mark.slow

PRIMARY_ONLY = '[process]\nrun = "primary"\n'


async def test_a_crashed_program_restarts_under_its_term_and_fails_over_after_the_budget(
    agent_group: Any, is_alive: Any
) -> None:
    async with agent_group() as agents:
        first = await agents.agent("a", PRIMARY_ONLY + "restarts = 1\n")
        before = await first.until(role="primary")
        second = await agents.agent("b", PRIMARY_ONLY)
        await second.until(role="standby")

        os.kill(before["pid"], signal.SIGKILL)
        again = await eventually(lambda: _other_pid(first, before["pid"]))
        assert again["term"] == before["term"]
        assert again["term_text"] == again["members"][0]["term_text"] == str(again["term"])

        os.kill(again["pid"], signal.SIGKILL)
        after = await second.until(role="primary")  # Long before a lease of a minute ends.
        assert after["term"] > before["term"]
        await eventually(lambda: "1 restarts in place are used up" in first.log())

        # Kill the whole agent: the guardian stops the program and reports its exit.
        second.process.kill()
        successor = await first.until(role="primary")
        assert successor["term"] > after["term"]
        assert not is_alive(after["pid"])
    agents.check()


async def test_a_program_behind_a_start_script_gets_its_stop_timeout(
    agent_group: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also on a Python build without pidfd functions."""
    (tmp_path / "sitecustomize.py").write_text(
        "import os, signal\n"
        "vars(os).pop('pidfd_open', None)\n"
        "vars(signal).pop('pidfd_send_signal', None)\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    marker = tmp_path / "marker"
    script = ("sh", "-c", '"$@"; true', "sh", sys.executable, "-ISc", SLOW_TO_STOP, str(marker))
    async with agent_group() as agents:
        agent = await agents.agent("a", PRIMARY_ONLY + 'stop_timeout = "1m"\n', *script)
        await eventually(marker.exists)
    assert marker.read_text() == "stopped after 1 signal"
    assert "Traceback" not in agent.log()


async def _other_pid(running: Any, pid: int) -> Any:
    state = await running.status()
    return state if state.get("pid") not in (None, pid) and state["role"] == "primary" else None


@pytest.mark.parametrize("alone", [False, True], ids=["replaced", "alone"])
async def test_the_program_of_a_frozen_agent_is_dead_before_its_lease_expires(
    agent_group: Any, is_alive: Any, alone: bool
) -> None:
    async with agent_group("2s") as agents:
        frozen = await agents.agent("a", PRIMARY_ONLY)
        before = await frozen.until(role="primary")
        other = await agents.agent("b", PRIMARY_ONLY)
        await other.until(role="standby")
        spares = children(before["agent"]) if alone else []  # The spare agent.
        for pid in (*spares, before["agent"]):
            os.kill(pid, signal.SIGSTOP)
        await other.until(role="primary")
        assert not is_alive(before["pid"])
        for pid in spares:
            os.kill(pid, signal.SIGCONT)
        after = await frozen.until(role="standby")
        assert after["agent"] != before["agent"]
    agents.check()


async def test_the_program_stops_in_time_when_the_cluster_is_unreachable_and_restarts_after(
    cluster: Any, agent_group: Any, is_alive: Any
) -> None:
    async with agent_group("2s") as agents:
        running = await agents.agent("a", PRIMARY_ONLY)
        before = await running.until(role="primary")
        cluster.stop()
        await eventually(lambda: "the lease ran out" in running.log())
        assert not is_alive(before["pid"])
        assert running.log().index("stopping the program") < running.log().index(
            "the lease ran out"
        )
        cluster.start()
        await running.until(role="primary")


async def test_hooks_run_on_each_role_change_and_a_hanging_one_causes_a_step_down(
    tmp_path: Path, agent_group: Any
) -> None:
    notes = tmp_path / "notes"
    write = f"sh -c 'echo $COORD_MEMBER $COORD_ROLE $COORD_TERM $COORD_PRIMARY >> {notes}'"
    hooks = "[hooks]\n" + "".join(
        f'on_{change} = "{write}"\n' for change in ("promote", "demote", "standby")
    )
    hanging = '[hooks]\non_promote = "sleep 1000"\ntimeout = "200ms"\n'
    async with agent_group() as agents:
        slow = await agents.agent("a", hanging, "sleep", "1000")
        await eventually(lambda: "on_promote failed" in slow.log())
        assert "did not finish within 200 ms" in slow.log()
        good = await agents.agent("b", hooks, "sleep", "1000")
        state = await good.until(role="primary")
        async with coord.Client(agents.endpoints) as client:
            primary = await client.primary(agents.group)
            assert primary is not None
            assert (primary.member, primary.term) == ("b", state["term"])
        good.process.terminate()
        assert await good.process.wait() == 0
        calls = [line.split() for line in notes.read_text().splitlines()]
        assert ["b", "primary", str(state["term"]), "b"] in calls
        assert ["b", "standby", str(state["term"]), "b"] in calls


async def test_two_agents_never_run_the_same_member(agent_group: Any) -> None:
    async with agent_group() as agents:
        first = await agents.agent("a", PRIMARY_ONLY)
        await first.until(role="primary")

        same_folder = await agents.agent("a", PRIMARY_ONLY)
        assert await same_folder.process.wait() == 1
        assert "another agent (process" in same_folder.log()

        elsewhere = await agents.agent("a", PRIMARY_ONLY, folder="elsewhere")
        await eventually(lambda: "live elsewhere" in elsewhere.log())
        state = await elsewhere.status()
        assert (state["role"], state["program"]) == ("none", "down")
        assert elsewhere.log().count("live elsewhere") == 1


async def test_status_returns_ocf_exit_codes(agent_group: Any) -> None:
    async with agent_group() as agents:
        running = await agents.agent("a", PRIMARY_ONLY)
        await running.until(role="primary")

        async def monitor(config: Path) -> int:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "coord.agent.main", "--config", str(config), "status"),
                stdout=asyncio.subprocess.DEVNULL,
            )
            return await process.wait()

        assert await monitor(running.folder / "agent.toml") == 8
        running.process.terminate()
        await running.process.wait()
        assert await monitor(running.folder / "agent.toml") == 7


async def test_an_agent_without_a_cluster_starts_nothing_and_can_be_stopped(
    agent_group: Any,
) -> None:
    async with agent_group() as agents:
        agents.endpoints = ["127.0.0.1:1"]
        running = await agents.agent("a", "")
        await eventually(lambda: "joining" in running.log())
        running.process.terminate()
        assert await running.process.wait() == 0
        assert not agents.book.exists()


async def test_a_crash_drill_causes_a_failover_although_the_agent_is_restarted(
    agent_group: Any, is_alive: Any
) -> None:
    async with agent_group() as agents:
        first = await agents.agent("a", PRIMARY_ONLY, drillable=True)
        before = await first.until(role="primary")
        second = await agents.agent("b", PRIMARY_ONLY)
        await second.until(role="standby")
        async with grpc.aio.insecure_channel(agents.endpoints[0]) as channel:
            admin = admin_pb2_grpc.AdminServiceStub(channel)
            drill = admin.RunDrill(admin_pb2.RunDrillRequest(group=agents.group, kind="crash"))
            await second.until(role="primary")
            assert not is_alive(before["pid"])
            await first.until(role="standby")
            drill.cancel()  # It would watch the new primary for a whole lease.
    agents.check()


async def test_on_standby_runs_again_when_the_same_primary_returns(
    agent_group: Any, tmp_path: Path
) -> None:
    calls = tmp_path / "calls"
    calls.touch()
    async with agent_group() as agents:
        settings = (
            f'[member]\ngroup = "{agents.group}"\nid = "b"\nnofailover = true\n'
            '[agent]\nstate = "state"\n[process]\nrun = "always"\n'
            f"[hooks]\non_standby = \"sh -c 'echo to:$COORD_PRIMARY >> {calls}'\"\n"
        )
        async with coord.Member(agents.group, "a", endpoints=agents.endpoints):
            standby = await agents.start("b", settings, "--", "sleep", "1000")
            await eventually(lambda: calls.read_text().endswith("to:a\n"))
            pid = (await standby.until(role="standby"))["pid"]
        await standby.until(primary="")
        os.kill(pid, signal.SIGKILL)
        await eventually(lambda: calls.read_text().endswith("to:\n"))
        async with coord.Member(agents.group, "a", endpoints=agents.endpoints):
            await eventually(lambda: calls.read_text().endswith("to:a\n"))
