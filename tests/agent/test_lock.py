"""`coordctl lock` with real commands on a real cluster."""

import asyncio
import os
import signal
import sys
from contextlib import suppress
from subprocess import PIPE

import pytest

import coord
from tests.support.agent.group import LONG, SHORT, TIMEOUT_S
from tests.support.agent.guardian import SLOW_TO_STOP
from tools.polling import eventually

pytestmark = pytest.mark.slow

COORDCTL = (sys.executable, "-c", "from coord.cli.main import main; main()")
STUBBORN = "trap '' TERM; setsid sleep 1000 & echo $$ $! $PPID; wait"
"""Ignores SIGTERM, as does its daemon. Prints its own pid, the daemon's and the guardian's."""


@pytest.fixture
async def coordctl(cluster, tmp_path):
    started = []
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("GRPC_")}

    async def start(*args):
        process = await asyncio.create_subprocess_exec(
            *COORDCTL,
            *("-e", ",".join(cluster.endpoints), *args),
            cwd=tmp_path,
            env=inherited,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
        )
        started.append(process)
        return process

    yield start
    for process in started:
        with suppress(ProcessLookupError):
            process.kill()
        await finish(process)


async def finish(process, stdin=b""):
    stdout, stderr = await asyncio.wait_for(process.communicate(stdin), TIMEOUT_S)
    return process.returncode, stdout.decode(), stderr.decode()


async def read_line(process):
    return (await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S)).decode()


async def read_pids(process):
    pids = [int(word) for word in (await read_line(process)).split()]
    assert pids, await finish(process)
    return pids


async def test_the_command_gets_streams_and_variables_and_its_code_is_returned(
    cluster, coordctl, is_alive
):
    group = cluster.group(LONG)
    script = (
        'cat; echo "$COORD_GROUP $COORD_ROLE $GRPC_VERBOSITY" >&2;'
        "setsid sleep 1000 & echo $COORD_TERM $!; exit 42"
    )
    first = await coordctl("lock", group, "--", "sh", "-c", script)
    code, stdout, stderr = await finish(first, b"input ")
    text, term, daemon = stdout.split()
    assert (code, text, stderr) == (42, "input", f"{group} primary \n")
    assert not is_alive(int(daemon))

    # The lease of a minute was released.
    script = "echo $COORD_TERM; kill -KILL $$"
    second = await coordctl("lock", group, "--no-wait", "--", "sh", "-c", script)
    code, stdout, _ = await finish(second)
    assert code == 128 + signal.SIGKILL
    assert int(stdout) > int(term)


async def test_commands_exclude_each_other(cluster, coordctl, tmp_path):
    group = cluster.group(LONG)
    script = "echo start >> log; sleep 0.2; echo end >> log"
    processes = [await coordctl("lock", group, "--", "sh", "-c", script) for _ in range(3)]
    assert [(await finish(process))[0] for process in processes] == [0, 0, 0]
    assert (tmp_path / "log").read_text().split() == ["start", "end"] * 3


async def test_nothing_starts_while_another_member_holds_the_lease(cluster, coordctl):
    group = cluster.group(LONG)
    async with (
        coord.Member(group, "holder", endpoints=cluster.endpoints) as holder,
        coord.Client(endpoints=cluster.endpoints) as client,
    ):
        await holder.until_primary()
        waiting = await coordctl("lock", group, "--", "echo", "ran")

        async def joined():
            return len(await client.members(group)) == 2

        await eventually(joined)
        waiting.terminate()
        assert await finish(waiting) == (128 + signal.SIGTERM, "", "")
        options = ("--no-wait", "--timeout=3s")
        for process in [await coordctl("lock", group, o, "--", "echo", "ran") for o in options]:
            code, stdout, stderr = await finish(process)
            assert (code, stdout) == (75, "")
            assert "held by holder" in stderr


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_a_signal_is_forwarded_and_the_command_may_survive_it(cluster, coordctl, number):
    script = f"trap 'echo caught' {int(number)}; echo ready; until read line; do :; done; exit 9"
    args = ("lock", cluster.group(LONG), "--stop-timeout=1ms", "--", "sh", "-c", script)
    process = await coordctl(*args)
    assert await read_line(process) == "ready\n"
    process.send_signal(number)
    assert await read_line(process) == "caught\n"
    assert (await finish(process, b"\n"))[0] == 9


async def test_a_signalled_script_leaves_its_worker_time_to_stop(cluster, coordctl, tmp_path):
    marker = tmp_path / "marker"
    command = ("sh", "-c", '"$@"; true', "sh", sys.executable, "-ISc", SLOW_TO_STOP, str(marker))
    process = await coordctl("lock", cluster.group(LONG), "--stop-timeout=1m", "--", *command)
    assert await read_line(process) == "ready\n"
    process.terminate()
    assert (await finish(process))[0] == 128 + signal.SIGTERM
    assert marker.read_text() == "stopped after 1 signal"


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
async def test_the_tree_is_dead_before_a_killed_or_frozen_coordctl_loses_the_lease(
    cluster, coordctl, is_alive, number
):
    group = cluster.group(SHORT)
    process = await coordctl("lock", group, "--", "sh", "-c", STUBBORN)
    *tree, _ = await read_pids(process)
    process.send_signal(number)
    async with coord.Member(group, "next", endpoints=cluster.endpoints) as successor:
        await asyncio.wait_for(successor.until_primary(), TIMEOUT_S)
        assert not any(map(is_alive, tree))
    if number == signal.SIGSTOP:
        process.send_signal(signal.SIGCONT)
        assert (await finish(process))[:2] == (76, "")


async def test_the_kernel_ends_the_command_if_coordctl_and_its_guardian_are_stopped(
    cluster, coordctl, is_alive
):
    group = cluster.group(SHORT)
    process = await coordctl("lock", group, "--", "sh", "-c", STUBBORN.replace("setsid ", ""))
    *tree, guardian = await read_pids(process)
    process.send_signal(signal.SIGSTOP)
    os.kill(guardian, signal.SIGSTOP)
    try:
        async with coord.Member(group, "next", endpoints=cluster.endpoints) as successor:
            await asyncio.wait_for(successor.until_primary(), TIMEOUT_S)
            assert not any(map(is_alive, tree))
    finally:
        process.send_signal(signal.SIGCONT)
        with suppress(ProcessLookupError):
            os.kill(guardian, signal.SIGCONT)
    assert (await finish(process))[:2] == (76, "")


async def test_a_temporary_group_gets_the_lease_that_is_named(cluster, coordctl):
    options = ("--create", "--lease", "23s")
    process = await coordctl("lock", "nightly", *options, "--", "sh", "-c", "echo $$; read line")
    await read_pids(process)
    _, members, _ = await finish(await coordctl("-o", "json", "status", "nightly"))
    assert '"lease": "23s"' in members
    assert (await finish(process, b"\n"))[0] == 0

    too_long = await coordctl("lock", "nightly", "--create", "--lease", "24h", "--", "echo", "ran")
    code, stdout, stderr = await finish(too_long)
    assert (code, stdout) == (3, "")
    assert "lease_max" in stderr


async def test_the_tree_is_killed_with_its_guardian(cluster, coordctl, is_alive):
    process = await coordctl("lock", cluster.group(LONG), "--", "sh", "-c", STUBBORN)
    *tree, guardian = await read_pids(process)
    os.kill(guardian, signal.SIGKILL)
    code, stdout, stderr = await finish(process)
    assert (code, stdout) == (76, "")
    assert "guardian was killed" in stderr
    assert not any(map(is_alive, tree))


async def test_the_command_is_stopped_when_no_node_answers(cluster, coordctl, is_alive):
    group = cluster.group(SHORT)
    process = await coordctl("lock", group, "--", "sh", "-c", STUBBORN)
    *tree, _ = await read_pids(process)
    cluster.stop()
    try:
        code, stdout, stderr = await finish(process)
    finally:
        cluster.start()
    assert (code, stdout) == (76, "")
    assert "lost the lease" in stderr
    assert not any(map(is_alive, tree))
    async with coord.Member(group, "next", endpoints=cluster.endpoints) as successor:
        await asyncio.wait_for(successor.until_primary(), TIMEOUT_S)


@pytest.mark.parametrize("interrupted", [False, True])
async def test_the_release_is_repeated_through_an_outage(cluster, coordctl, interrupted):
    group = cluster.group(LONG)
    process = await coordctl("lock", group, "--", "sh", "-c", "echo $$; read line; exit 7")
    await read_pids(process)
    cluster.stop()
    try:
        process.stdin.write(b"\n")
        while b"confirmed" not in (
            line := await asyncio.wait_for(process.stderr.readline(), TIMEOUT_S)
        ):
            assert line, "coordctl has given up"
        if interrupted:
            process.terminate()
            await asyncio.wait_for(process.wait(), TIMEOUT_S)
    finally:
        cluster.start()
    assert (await finish(process))[0] == 7
    if interrupted:
        async with coord.Client(cluster.endpoints, timeout_ms=TIMEOUT_S * 1000) as client:
            await client.members(group)  # The next test needs the node.
    else:
        assert (await finish(await coordctl("lock", group, "--no-wait", "--", "true")))[0] == 0


async def test_a_switchover_stops_the_command_before_the_slot_moves(cluster, coordctl, is_alive):
    group = cluster.group(LONG)
    process = await coordctl("lock", group, "--stop-timeout=200ms", "--", "sh", "-c", STUBBORN)
    *tree, _ = await read_pids(process)
    async with coord.Member(group, "next", endpoints=cluster.endpoints) as successor:
        await coordctl("switchover", group)
        await asyncio.wait_for(successor.until_primary(), TIMEOUT_S)
        assert not any(map(is_alive, tree))
    assert (await finish(process))[:2] == (76, "")
