"""Real members on a machine that was paused. To the guest, that is an RTC which has jumped ahead
of its other clocks. The lease is far longer than any wait here, and no node ends it."""

import asyncio
import os
import shutil
import signal
import sys
from contextlib import suppress
from types import SimpleNamespace

import pytest

import coord
from coord.api.v1 import admin_pb2
from coord.client.member.runner import SessionRunner
from coord.daemon.local import spawn
from coord.system.host_clock import MemberClock
from tests.support.agent.group import SHORT, WRITER
from tests.support.cluster.failsafe import admin
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("namespaces")]

MOUNT_RTC = """
mount -t tmpfs none /sys/class && mkdir -p /sys/class/rtc/rtc0 &&
ln -s "$0" /sys/class/rtc/rtc0/since_epoch && exec "$@"
"""
SDK_MEMBER = """
import asyncio, sys, coord

async def work(grant):
    print("working", flush=True)
    try:
        await asyncio.Future()
    finally:
        print("stopped", flush=True)

async def main():
    async with coord.Member(sys.argv[1], "a", host_clock="rtc") as member:
        await member.run_while_primary(work)

asyncio.run(main())
"""
NOTICED_S = 8
"""Before the next heartbeat, which would wake the member anyway."""


async def start_guest(agents, *arguments):
    (agents.folder / "rtc").write_text("1800000000\n")
    user = ["--user", "--map-root-user"] if os.geteuid() else []
    process = await spawn(
        *(
            shutil.which("unshare"),
            *user,
            "--mount",
            "sh",
            "-c",
            MOUNT_RTC,
            str(agents.folder / "rtc"),
        ),
        *(sys.executable, *arguments),
        log=agents.folder / "log",
        endpoints=agents.endpoints,
    )
    return agents.watch("a", agents.folder, process)


def pause(agents):
    with open(agents.folder / "rtc", "r+") as rtc:
        rtc.write("1800003600\n")


async def test_the_work_of_an_sdk_member_is_cancelled(agent_group):
    async with agent_group() as agents:
        member = await start_guest(agents, "-c", SDK_MEMBER, agents.group)
        await eventually(lambda: "working" in member.log())
        pause(agents)
        async with asyncio.timeout(NOTICED_S):
            await eventually(lambda: "stopped" in member.log())
            await eventually(lambda: "this machine was paused" in member.log())


@pytest.mark.parametrize("frozen", ["agent", "guardian"])
async def test_agent_and_guardian_each_kill_the_program(agent_group, is_alive, frozen):
    async with agent_group() as agents:
        config = agents.folder / "agent.toml"
        config.write_text(
            f'[member]\ngroup = "{agents.group}"\nid = "a"\n'
            '[agent]\nstate = "state"\nhost_clock = "rtc"\n[process]\nrun = "primary"\n'
        )
        program = "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN)" + WRITER
        agent = await start_guest(
            agents,
            *("-m", "coord.agent.main", "--config", str(config), "--"),
            *(sys.executable, "-ISc", program, str(agents.book)),
        )
        await eventually(agents.has_output)
        state = await agent.until(role="primary", host_clock="rtc")
        os.kill(state[frozen], signal.SIGSTOP)
        try:
            pause(agents)
            async with asyncio.timeout(NOTICED_S):
                await eventually(lambda: not is_alive(state["pid"]))
        finally:
            with suppress(ProcessLookupError):
                os.kill(state[frozen], signal.SIGCONT)
            agent.process.kill()


async def test_a_host_clock_that_keeps_failing_is_reported_until_it_works_again(agent_group):
    async with agent_group(SHORT) as agents:
        nodes = SimpleNamespace(endpoints=agents.endpoints, _credentials=None)
        seconds = iter(range(1_700_000_000, 0, -1))

        async def shows(clock):
            if clock == "rtc":
                (agents.folder / "rtc").write_text(f"{next(seconds)}\n")
            groups = (await admin(nodes, "ListGroups", admin_pb2.ListGroupsRequest())).groups
            own = (one for group in groups if group.name == agents.group for one in group.members)
            return next((one for one in own if one.host_clock == clock), None)

        member = await start_guest(agents, "-c", SDK_MEMBER, agents.group)
        assert "it stands still" in (await eventually(lambda: shows("none"))).warnings[0]
        await eventually(lambda: "keeps failing" in member.log())
        assert not (await eventually(lambda: shows("rtc"))).warnings


@pytest.mark.parametrize("kind", ["work", "lock"])
async def test_a_pause_into_the_stop_margin_leads_to_a_renewal(agent_group, monkeypatch, kind):
    clock = MemberClock("off", None)
    monkeypatch.setattr("coord.system.host_clock._member_clock", lambda _: clock)
    runners, create = [], SessionRunner.__init__
    monkeypatch.setattr(
        SessionRunner,
        "__init__",
        lambda *args, **kw: runners.append(args[0]) or create(*args, **kw),
    )
    outcome = asyncio.Future()

    async def work(grant):
        lease, read = runners[0].ownership, clock.member_ms
        await asyncio.sleep(0.2)  # Otherwise the first heartbeat would renew the lease anyway.
        lost_ms = lease.left_ms() - lease.lease_ms // 5
        clock.member_ms = lambda: read() + lost_ms
        try:
            await eventually(lambda: lease.left_ms() > lease.lease_ms // 2)
            outcome.set_result("renewed")
        except asyncio.CancelledError:
            outcome.set_result("cancelled")
            raise

    async with agent_group() as agents:
        if kind == "lock":
            async with coord.lock(agents.group, endpoints=agents.endpoints) as grant:
                await work(grant)
        else:
            async with coord.Member(agents.group, "a", endpoints=agents.endpoints) as member:
                working = asyncio.create_task(member.run_while_primary(work))
                await outcome
            await working
    assert outcome.result() == "renewed"
