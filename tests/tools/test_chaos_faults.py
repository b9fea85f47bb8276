"""Resource limits as faults. With five nodes, another fault may kill the victim at any time."""

import os
import random
import resource
import subprocess
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from tools.chaos.faults import out_of_descriptors, out_of_memory

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize(
        ("fault", "limit"),
        [(out_of_descriptors, resource.RLIMIT_NOFILE), (out_of_memory, resource.RLIMIT_DATA)],
    ),
]


@pytest.fixture
def victim():
    with subprocess.Popen(["sleep", "infinity"]) as process:
        yield process
        process.kill()


def inject(fault, pid):
    testbed = SimpleNamespace(pid=lambda _: pid, nodes=(), stop=AsyncMock(), allow_restart=Mock())
    return fault(testbed, "victim", random.Random(0))


async def test_a_running_victim_is_limited_until_the_fault_ends(victim, fault, limit):
    usual = resource.prlimit(victim.pid, limit)
    async with inject(fault, victim.pid):
        assert resource.prlimit(victim.pid, limit) != usual
    assert resource.prlimit(victim.pid, limit) == usual


@pytest.mark.parametrize("state", ["zombie", "reaped", "known to be down"])
async def test_a_victim_that_has_exited_does_not_end_the_run(victim, fault, limit, state):
    victim.kill()
    os.waitid(os.P_PID, victim.pid, os.WEXITED | os.WNOWAIT)  # noqa: ASYNC222
    if state != "zombie":
        victim.wait()
    own = resource.getrlimit(limit)
    async with inject(fault, 0 if state == "known to be down" else victim.pid):
        assert resource.getrlimit(limit) == own, "to prlimit, PID 0 is the caller"
