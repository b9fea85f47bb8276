"""A program that holds its role itself, under a real agent."""

import asyncio
import signal
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import coord
from coord.agent.earlier_session import SILENCE_S
from coord.api.v1.admin_pb2 import GetGroupRequest
from coord.client.witness import ask
from coord.daemon.local import LocalCluster
from tests.support.cluster.failsafe import admin
from tools.harness.processes import kill_with_descendants
from tools.polling import eventually

pytestmark = pytest.mark.slow

PROGRAM = """
trap 'sleep 1; echo stopped >>log; exit' TERM
echo ${COORD_ROLE:-sdk} >>log
while [ "$COORD_ROLE" ]; do sleep 0.1; done
"""


# Records whether the nodes name an owner when it starts, as a router would see it. Its first run
# then becomes primary and crashes.
CRASHING = """
import os, pathlib, coord.sync
options, log = coord.from_environment(), pathlib.Path("log")
is_first = not log.read_text()
with coord.sync.Client(**options) as client, log.open("a") as file:
    print("owned" if client.primary("payments") else "vacant", file=file)
with coord.sync.Member("payments", "a", **options) as member:
    member.run_while_primary(lambda grant, stop: os._exit(1) if is_first else stop.wait())
"""
ADDRESS = "127.0.0.1:9001"


@asynccontextmanager
async def sdk_agent(
    folder, endpoint, command="sh -c 'echo started >>log; exec sleep 600'", *, loses_power=False
):
    (folder / "log").touch()
    (folder / "agent.toml").write_text(
        f'[agent]\nstate = "{folder}/state"\n'
        f'[member]\ngroup = "payments"\nid = "a"\naddress = "{ADDRESS}"\n'
        f'endpoints = ["{endpoint}"]\n[process]\ncommand = "{command}"\nrun = "sdk"\n'
    )
    line = (Path(sys.executable).with_name("coord-agent"), "--config", folder / "agent.toml")
    agent = await asyncio.create_subprocess_exec(*line, cwd=folder, start_new_session=True)
    try:
        yield lambda: (folder / "log").read_text().split()
    finally:
        if loses_power:
            kill_with_descendants([agent.pid])
        else:
            agent.terminate()
        await agent.wait()


async def is_delayed(folder):
    try:
        return "earlier session" in (await ask(f"{folder}/state/agent.sock", "status"))["trouble"]
    except (coord.errors.Unavailable, KeyError):
        return False


async def test_a_crashed_program_starts_again_only_when_its_session_has_ended(tmp_path):
    (tmp_path / "program.py").write_text(CRASHING)
    async with (
        LocalCluster(tmp_path / "cluster", nodes=1) as cluster,
        sdk_agent(tmp_path, cluster.endpoints[0], "python3 program.py") as log,
    ):
        await eventually(lambda: len(log()) > 1)
        assert log()[:2] == ["vacant", "vacant"]


@pytest.mark.extended
async def test_a_live_session_at_the_same_address_is_waited_for_and_not_ended(tmp_path):
    async with LocalCluster(tmp_path / "cluster", nodes=1) as cluster:
        clone = coord.Member("payments", "a", endpoints=cluster.endpoints, address=ADDRESS)
        async with clone, sdk_agent(tmp_path, cluster.endpoints[0]) as log:
            await eventually(lambda: is_delayed(tmp_path))
            await asyncio.sleep(4)  # Longer than the lease.
            assert (log(), clone.is_primary()) == ([], True)
            await clone.close()
            await eventually(log)


@pytest.mark.extended
async def test_a_live_session_at_another_address_delays_no_start(tmp_path):
    async with LocalCluster(tmp_path / "cluster", nodes=1) as cluster:
        other = coord.Member("payments", "a", endpoints=cluster.endpoints, address="127.0.0.2:9001")
        async with other, sdk_agent(tmp_path, cluster.endpoints[0]) as log:
            await eventually(log)
            assert other.is_primary()


@pytest.mark.extended
async def test_status_warns_of_a_program_that_asks_for_the_id_of_a_live_member(tmp_path):
    async def is_shared():
        found = await admin(cluster, "GetGroup", GetGroupRequest(name="payments"))
        return any(one.code == "member_id_shared" for one in found.group.warning_details)

    (tmp_path / "program.py").write_text(CRASHING)
    async with LocalCluster(tmp_path / "cluster") as cluster:
        other = coord.Member("payments", "a", endpoints=cluster.endpoints, address="127.0.0.2:9001")
        async with other:
            assert not await is_shared()
            async with sdk_agent(tmp_path, cluster.endpoints[0], "python3 program.py"):
                await eventually(is_shared)
                assert other.is_primary()


@pytest.mark.extended
async def test_a_delayed_program_starts_when_the_nodes_are_down(tmp_path):
    async with LocalCluster(tmp_path / "cluster", nodes=1) as cluster:
        clone = coord.Member("payments", "a", endpoints=cluster.endpoints, address=ADDRESS)
        async with clone, sdk_agent(tmp_path, cluster.endpoints[0]) as log:
            await eventually(lambda: is_delayed(tmp_path))
            await cluster.kill("n1")
            await eventually(log, timeout_s=60)


@pytest.mark.extended
async def test_after_a_power_cut_a_program_waits_for_nodes_that_start_late(tmp_path):
    (tmp_path / "program.py").write_text(CRASHING.replace("os._exit(1) if is_first else ", ""))
    async with LocalCluster(tmp_path / "cluster", nodes=1) as cluster:
        endpoint = cluster.endpoints[0]
        async with (
            coord.Client(cluster.endpoints) as client,
            sdk_agent(tmp_path, endpoint, "python3 program.py", loses_power=True),
        ):
            await eventually(lambda: client.primary("payments"), ignoring=(coord.errors.NotFound,))
            await cluster.kill("n1")
        async with sdk_agent(tmp_path, endpoint) as log:
            await asyncio.sleep(SILENCE_S + 5)
            assert log() == ["vacant"]
            await cluster.start("n1")
            await eventually(lambda: is_delayed(tmp_path))
            await eventually(lambda: "started" in log())
        await cluster.kill("n1")
        async with sdk_agent(tmp_path, endpoint) as log:  # After an orderly stop, it waits briefly.
            await eventually(lambda: log().count("started") == 2, timeout_s=60)


@pytest.mark.extended
async def test_a_reload_to_sdk_lets_the_old_program_stop_and_the_new_one_restart(tmp_path):
    file, log = tmp_path / "agent.toml", tmp_path / "log"
    log.touch()
    (tmp_path / "program").write_text(PROGRAM)
    async with LocalCluster(tmp_path / "cluster", nodes=1) as cluster:
        text = (
            f'[agent]\nstate = "{tmp_path}/state"\n'
            f'[member]\ngroup = "payments"\nid = "a"\nendpoints = ["{cluster.nodes["n1"].api}"]\n'
            '[process]\ncommand = "sh program"\n'
        )
        file.write_text(f'{text}run = "primary"\n')
        command = (Path(sys.executable).with_name("coord-agent"), "--config", file)
        agent = await asyncio.create_subprocess_exec(*command, cwd=tmp_path, start_new_session=True)
        try:
            await eventually(lambda: "primary" in log.read_text())
            file.write_text(f'{text}run = "sdk"\n')
            agent.send_signal(signal.SIGHUP)
            await eventually(lambda: log.read_text().partition("stopped")[2].count("sdk") > 1)
        finally:
            agent.terminate()
            await agent.wait()
