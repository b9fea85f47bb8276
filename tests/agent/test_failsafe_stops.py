"""A group in failsafe mode gets a primary again if a stop can be proved, and only then."""

import asyncio
import os
import shutil
import socket
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import coord
from coord.agent.witness import pending
from coord.agent.witness.registry import MonitoredMember
from coord.agent.witness.reporter import Reporter
from coord.daemon.local import LocalCluster, spawn
from tests.support.agent.group import TIMEOUT_S, AgentGroup
from tests.support.cluster.failsafe import SERVICE, group, read_group, until_ready
from tools.polling import eventually

NAME = f"stops{os.getpid()}"
"""Local clusters share an id, so equal members of concurrent tests compete for an incarnation."""

CLOSES_AT_EXIT = """
import atexit, signal, sys, time, coord.sync

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
member = coord.sync.Member(*sys.argv[1:3], state_file=sys.argv[3])
atexit.register(member.close)
member.start()
time.sleep(600)
"""


@asynccontextmanager
async def running(folder):
    async with LocalCluster(folder / "nodes", nodes=1, settings=group(NAME)) as cluster:
        agents = AgentGroup(folder, cluster.endpoints, NAME)
        try:
            yield cluster, agents
        finally:
            await agents.close()


@pytest.fixture
def reboot(tmp_path, monkeypatch):
    """Gives the members that start in this process another boot id."""

    def change():
        (tmp_path / "boot_id").write_text(os.urandom(8).hex())
        monkeypatch.setattr("coord.system.process.BOOT_ID", tmp_path / "boot_id")

    return change


def member(cluster, name, state_file=None):
    return coord.Member(NAME, name, endpoints=cluster.endpoints, state_file=state_file)


async def until_waiting(cluster, newcomer):
    """Until all earlier sessions have expired, and `newcomer` has registered without effect."""

    async def is_waiting():
        found = await read_group(cluster, NAME)
        record = found.failsafe
        new = [one.member for one in record.successors if one.since > record.confirmed]
        return record.former_term and not found.slots[0].owner and newcomer in new and record

    assert (await eventually(is_waiting)).former_wait_ms > 3_600_000


async def stop(agent):
    agent.process.terminate()
    await asyncio.wait_for(agent.process.wait(), TIMEOUT_S)


async def coordctl(cluster, folder, *words):
    log = folder / "coordctl.log"
    process = await spawn(
        str(Path(sys.executable).with_name("coordctl")),
        *words,
        log=log,
        endpoints=cluster.endpoints,
    )
    assert await process.wait() == 0, log.read_text()
    return log.read_text()


@pytest.mark.slow
async def test_the_clean_stop_of_a_standbys_agent_during_an_outage_outlasts_a_reboot(
    tmp_path, reboot
):
    async with running(tmp_path) as (cluster, agents):
        async with member(cluster, "a") as primary:
            await primary.until_primary()
            standby = await agents.agent("b", '[process]\nrun = "primary"')
            await until_ready(cluster, 2, NAME)
            await cluster.kill("n1")
            await stop(standby)
        await cluster.start("n1")
        reboot()
        async with member(cluster, "b", standby.folder / "state" / "session.json") as rebooted:
            await eventually(rebooted.is_primary)


@pytest.mark.slow
async def test_a_copy_of_a_running_members_state_file_proves_nothing(tmp_path, reboot):
    file, copy = tmp_path / "a.json", tmp_path / "copy.json"
    async with running(tmp_path) as (cluster, _):
        async with member(cluster, "a", file) as first:
            await first.until_primary()
            await cluster.kill("n1")
        await cluster.start("n1")
        reboot()
        async with member(cluster, "a", file) as second:
            await eventually(second.is_primary)
            await until_ready(cluster, 1, NAME)
            shutil.copy(file, copy)  # It has the proof that the first process has stopped.
            second.simulate_partition(TIMEOUT_S * 1000)
            reboot()
            async with member(cluster, "a", copy) as clone:
                await until_waiting(cluster, "a")
                assert (second.is_primary(), clone.is_primary()) == (True, False)

                await second.step_down()
                await coordctl(cluster, tmp_path, "group", "end-wait", NAME, "--yes")
                await eventually(clone.is_primary)


@pytest.mark.slow
async def test_a_primary_that_has_stepped_down_in_an_outage_can_prove_it_after_a_power_loss(
    tmp_path, reboot
):
    file, disk = tmp_path / "a.json", tmp_path / "after the power loss.json"
    async with running(tmp_path) as (cluster, _):
        async with member(cluster, "a", file) as primary:
            await primary.until_primary()
            await until_ready(cluster, 1, NAME)
            await cluster.kill("n1")
            await eventually(primary.in_failsafe)
            await primary.step_down()
            await eventually(lambda: "stopped_certificates" in file.read_text())
            shutil.copy(file, disk)
        await cluster.start("n1")
        reboot()
        async with member(cluster, "a", disk) as rebooted:
            await eventually(rebooted.is_primary)


@pytest.mark.slow
async def test_a_member_that_is_closed_at_exit_records_its_stop(tmp_path, reboot):
    file = tmp_path / "a.json"
    async with running(tmp_path) as (cluster, _):
        service = await spawn(
            *(sys.executable, "-c", CLOSES_AT_EXIT, NAME, "a", str(file)),
            log=tmp_path / "a.log",
            endpoints=cluster.endpoints,
        )
        try:
            await until_ready(cluster, 1, NAME)
            await cluster.kill("n1")
        finally:
            service.terminate()
            await service.wait()
        assert "stopped_certificates" in file.read_text()
        await cluster.start("n1")
        reboot()
        async with member(cluster, "a", file) as rebooted:
            await eventually(rebooted.is_primary)


async def test_a_witness_that_stops_right_after_its_member_keeps_the_report(tmp_path):
    exited = MonitoredMember(group=NAME, member="a", secret="01")
    with socket.socket() as unanswered:
        unanswered.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{unanswered.getsockname()[1]}"
        reporter = Reporter([endpoint], tls=None, token="", state=tmp_path)
        reporter.report(exited)
        await reporter.close()
    assert pending.read(tmp_path) == [exited]


def test_a_member_that_keeps_crashing_leaves_room_for_the_reports_of_others(tmp_path):
    crashes = [
        MonitoredMember(group=NAME, member="a", secret=f"{number:04x}")
        for number in range(pending.PENDING_MAX)
    ]
    for crash in crashes:
        pending.keep(tmp_path, crash)
    assert pending.keep(tmp_path, MonitoredMember(group=NAME, member="b", secret="ffff"))
    assert crashes[0] in pending.read(tmp_path)


@pytest.mark.slow
async def test_a_witness_reports_a_death_after_the_outage_and_its_own_restart(
    tmp_path, monkeypatch
):
    async with running(tmp_path) as (cluster, agents):
        settings = '[agent]\nstate = "state"\n'
        witness = await agents.start("witness", settings)
        await witness.until(watched=0)
        with monkeypatch.context() as environment:
            environment.setenv("COORD_WITNESS", witness.socket)
            service = await spawn(
                *(sys.executable, "-c", SERVICE, NAME, "a"),
                log=tmp_path / "a.log",
                endpoints=cluster.endpoints,
            )
        try:
            await until_ready(cluster, 1, NAME)
            await cluster.kill("n1")
        finally:
            service.kill()
            await service.wait()
        await eventually(lambda: pending.read(witness.folder / "state"))
        await stop(witness)
        await cluster.start("n1")
        async with member(cluster, "b") as newcomer:
            await until_waiting(cluster, "b")
            await agents.start("witness", settings)
            await eventually(newcomer.is_primary)
        await eventually(lambda: not pending.read(witness.folder / "state"))


@pytest.mark.slow
async def test_a_deleted_groups_name_is_freed_on_request(tmp_path):
    async with running(tmp_path) as (cluster, _), member(cluster, "a") as primary:
        await primary.until_primary()
        await until_ready(cluster, 1, NAME)
        primary.simulate_partition(TIMEOUT_S * 1000)
        await primary.step_down()
        await coordctl(cluster, tmp_path, "group", "delete", NAME, "--now")

        async def is_gone():
            return await read_group(cluster, NAME) is None

        await eventually(is_gone)
