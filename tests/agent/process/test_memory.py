"""A guardian needs no disk to kill, and passes no protection on to programs and hooks."""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from coord.agent.process.guardian import PROTECTED_VARIABLE
from coord.daemon.local import spawn
from coord.deployment.loading.systemd_files import read_drop_in
from coord.system import SystemClock
from coord.system.memory import UNIT_MEMLOCK, UNIT_OOM_SCORE
from tests.support.agent.guardian import guarded
from tools.polling import eventually

pytestmark = pytest.mark.slow

UNITS = Path(__file__).parents[3] / "deploy/systemd"
CAP_IPC_LOCK = 14
CAPABILITIES = int(re.search(r"CapEff:\s*(\w+)", Path("/proc/self/status").read_text())[1], 16)
may_lock = pytest.mark.skipif(not CAPABILITIES >> CAP_IPC_LOCK & 1, reason="needs CAP_IPC_LOCK")
OWN_SCORE = int(Path("/proc/self/oom_score_adj").read_text())
WARNING = "may not lock all of its memory"

# Values that a process can reach without privileges stand in for those of the unit.
AS_UNIT = """
import resource
from coord.system import memory
memory.UNIT_OOM_SCORE, memory.UNIT_MEMLOCK, memory.DEFAULT_MEMLOCK = 901, 64 << 10, 16 << 10
open(memory.OOM_SCORE_FILE, "w").write("%d")
resource.setrlimit(resource.RLIMIT_MEMLOCK, (%d << 10,) * 2)
"""


def mappings(pid):
    """The access, name, whether it is locked, and whether it is all in memory. Leaves out
    droppable mappings, such as glibc 2.41's for getrandom: they are never locked or swapped."""
    pattern = (
        r"(?ms)^\w+-\w+ (\S+) \S+ \S+ \d+ *(.*?)$.*?^Size: +(\d+).*?^Rss: +(\d+).*?^VmFlags:(.*?)$"
    )
    found = re.findall(pattern, Path(f"/proc/{pid}/smaps").read_text())
    return [
        (access, name, " lo" in flags, size == rss)
        for access, name, size, rss, flags in found
        if " dp" not in flags
    ]


def code_in_memory(pid):
    return {
        name: locked and loaded
        for access, name, locked, loaded in mappings(pid)
        if "x" in access and name.startswith("/")
    }


@may_lock
async def test_all_code_and_data_of_a_guardian_stay_in_memory(tmp_path):
    async with guarded(tmp_path) as (processes, _):
        code = code_in_memory(processes.guardian)
        assert code
        assert all(code.values()), code
        await processes.call(("/bin/echo", "this starts the thread of the log"), {})
        await eventually(lambda: len(os.listdir(f"/proc/{processes.guardian}/task")) > 1)
        processes.run(("sleep", "100"), {}, main=True)

        def data_is_locked():
            processes.set_kill_deadline(SystemClock().member_ms() + 60_000)
            found = mappings(processes.guardian)
            return all(locked for access, _, locked, _ in found if access == "rw-p")

        await eventually(data_is_locked)
        assert code_in_memory(processes.guardian) == code


@may_lock
async def test_an_agent_locks_its_processes_and_not_the_program(agent_group):
    async with agent_group("60s") as agents:
        agent = await agents.agent("a", '[process]\nrun = "primary"\n')
        state = await agent.until(role="primary")
        for pid in (agent.process.pid, state["agent"], state["guardian"]):
            assert any(locked for access, _, locked, _ in mappings(pid) if "x" in access)
        assert not any(locked for _, _, locked, _ in mappings(state["pid"]))
        assert WARNING not in agent.log()


@may_lock
@pytest.mark.parametrize("limit", [0, 8 << 20])
async def test_the_program_starts_and_the_agent_warns_if_locking_is_refused(agent_group, limit):
    async with agent_group("60s") as agents:
        home = agents.folder / "a"
        home.mkdir()
        (home / "agent.toml").write_text(
            f'[member]\ngroup = "{agents.group}"\nid = "a"\n[agent]\nstate = "state"\n'
        )
        process = await spawn(
            *(shutil.which("prlimit"), f"--memlock={limit}", "setpriv", "--bounding-set=-ipc_lock"),
            *(sys.executable, "-m", "coord.agent.main", "--config", str(home / "agent.toml")),
            *("--", "sleep", "1000"),
            log=home / "log",
            endpoints=agents.endpoints,
        )
        agent = agents.watch("a", home, process)
        state = await agent.until(role="primary")
        await eventually(lambda: WARNING in agent.log())
        interpreter = os.readlink(f"/proc/{state['guardian']}/exe")
        assert code_in_memory(state["guardian"])[interpreter] == bool(limit)


@pytest.mark.skipif(OWN_SCORE > 0, reason="this process may be unable to get the OOM score 0")
@pytest.mark.parametrize(
    ("unit", "postgres", "program", "hook"),
    [
        pytest.param((901, 64), False, (0, 16), (0, 16), id="shipped"),
        pytest.param((500, 32), False, (500, 32), (500, 32), id="overridden"),
        pytest.param((900, 64), True, (900, 16), (0, 16), id="postgres"),
    ],
)
async def test_programs_and_hooks_inherit_only_what_is_meant_for_them(
    tmp_path, monkeypatch, unit, postgres, program, hook
):
    async def limits(env, *, main):
        script = f"echo $(cat /proc/self/oom_score_adj) $(ulimit -H -l) >{tmp_path}/limits"
        assert (await processes.run(("sh", "-c", script), env, main=main).ended).succeeded
        return tuple(map(int, (tmp_path / "limits").read_text().split()))

    (tmp_path / "sitecustomize.py").write_text(AS_UNIT % unit)
    monkeypatch.setenv("PYTHONPATH", f"{tmp_path}{os.pathsep}{UNITS.parents[1]}")
    if postgres:
        monkeypatch.setenv("PG_OOM_ADJUST_FILE", "/proc/self/oom_score_adj")
    async with guarded(tmp_path) as (processes, _):
        assert await limits({}, main=True) == program
        assert await limits({}, main=False) == hook
        assert await limits({PROTECTED_VARIABLE: "1"}, main=True) == unit


def test_the_guardian_knows_the_values_of_the_agents_unit():
    unit = read_drop_in(UNITS / "coord-agent@.service")
    assert unit["LimitMEMLOCK"] == f"{UNIT_MEMLOCK >> 30}G"
    assert unit["OOMScoreAdjust"] == str(UNIT_OOM_SCORE)
