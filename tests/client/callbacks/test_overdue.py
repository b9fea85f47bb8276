"""Work that does not stop ends, with its process and children, before a successor can start."""

import math
import os
import re
import signal
import subprocess
from itertools import pairwise

import pytest

from coord.client.callbacks import processes
from tests.support.client.programs import Programs
from tools.polling import wait_for

pytestmark = pytest.mark.slow

PAUSE_S = 0.1
"""A longer time between two steps is a pause. It can use up the exit's lead of 90 ms."""
PRELUDE = """
import asyncio, contextlib, multiprocessing, os, signal, subprocess, sys, threading, time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
import coord, coord.sync

# On one CPU, the steps show every pause of a virtual CPU that delays the SDK's threads.
cpus = sorted(os.sched_getaffinity(0))
os.sched_setaffinity(0, [cpus[os.getpid() % len(cpus)]])

def steps(*_):
    while True:
        os.write(1, f"step {os.getpid()} {time.monotonic()}\\n".encode())
        time.sleep(0.02)

def fork(target, method="fork"):
    child = multiprocessing.get_context(method).Process(target=target)
    child.start()
    return child

def run(work=lambda _: asyncio.Event().wait(), run_loop=asyncio.run, **options):
    async def main():
        async with coord.Member("payments", "a", **options) as member:
            loop = asyncio.get_running_loop()
            loop.add_signal_handler(signal.SIGTERM, lambda: loop.create_task(member.close()))
            await member.run_while_primary(work)
    if __name__ == "__main__":  # From Python 3.14 on, a process pool imports the script.
        run_loop(main())

def run_sync(work):
    with coord.sync.Member("payments", "a") as member:
        signal.signal(signal.SIGTERM, lambda *_: member.close())
        member.run_while_primary(work)
"""
IN_THREAD = "run(lambda _: asyncio.to_thread(steps))"
IN_PROCESS_POOL = """
if __name__ == "__main__":
    fork(int, None).join()  # Otherwise the pool blocks the loop while a fork server starts.
run(lambda _: asyncio.wrap_future(ProcessPoolExecutor(1).submit(steps)))
"""
IN_CHILD = "run_sync(lambda grant, stop: fork(steps).join())"
SLOW_EXEC = "os.execv = lambda *_: time.sleep(600)\n"
IN_FORKSERVER = """
async def work(_):
    fork(steps, "forkserver")
    await asyncio.Event().wait()
run(work)
"""
ON_DEMOTE_HANGS = """
run(on_promote=lambda _: threading.Thread(target=steps).start(),
    on_demote=lambda _: asyncio.Event().wait())
"""
BLOCKS_THE_LOOP = """
async def blocking():
    steps()
run(lambda _: asyncio.gather(blocking()))
"""
LOOP_ENDS = """
async def main():
    member, pool = coord.Member("payments", "a"), ThreadPoolExecutor()
    started = asyncio.Event()
    async def work(grant):
        started.set()
        await asyncio.get_running_loop().run_in_executor(pool, steps)
    await member.start()
    running = asyncio.create_task(member.run_while_primary(work))
    await started.wait()
asyncio.run(main())
"""


@pytest.fixture
def start(threaded_cluster, tmp_path):
    with Programs(tmp_path, threaded_cluster.endpoints) as programs:
        yield lambda source: programs.script(PRELUDE + source)


def steps_s(program):
    """The times of all steps, once the processes that took them have ended."""
    pids = {int(pid) for pid in re.findall(r"^step (\d+)", program.output(), re.M)}
    wait_for(lambda: not any(map(processes.find, pids)), program.output)
    return sorted(map(float, re.findall(r"^step \d+ (\S+)", program.output(), re.M)))


def assert_ended_before(deadline_s, program, lease_ms):
    """If the host paused the program within its stop margin, it has one margin from then on."""
    steps, margin_s = steps_s(program), lease_ms / 4 / 1000
    resumed = [
        after
        for before, after in pairwise(steps)
        if after - before > PAUSE_S and before < deadline_s < after + margin_s
    ]
    assert steps[-1] < (resumed[-1] + margin_s if resumed else deadline_s), program.output()


@pytest.mark.parametrize(
    ("source", "named"),
    [
        pytest.param(IN_THREAD, "the job steps", id="thread"),
        pytest.param(IN_CHILD, "process", id="child"),
        pytest.param(SLOW_EXEC + IN_CHILD, "process", id="child, and the program ends first"),
        pytest.param(IN_FORKSERVER, "process", id="child of a fork server"),
        pytest.param(ON_DEMOTE_HANGS, "on_demote", id="on_demote"),
    ],
)
def test_the_process_ends_after_the_release_timeout(threaded_cluster, start, source, named):
    threaded_cluster.lease_ms, threaded_cluster.release_timeout_ms = 600_000, 100
    program = start(source)
    program.expect("step")
    assert re.search(f"{named}.* release timeout of 100 ms", program.terminate(70))
    # Between the kill of a child and its own exit, the process may still release the slot.
    assert steps_s(program)[-1] < min(threaded_cluster.vacated_s, default=math.inf)


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        (IN_PROCESS_POOL, "did not stop, and the lease is ending"),
        (BLOCKS_THE_LOOP, "the event loop is blocked or closed"),
        (LOOP_ENDS, "the event loop is blocked or closed"),
    ],
    ids=["outage while draining", "blocked loop", "closed loop"],
)
def test_the_process_ends_before_the_lease(threaded_cluster, start, source, reason):
    threaded_cluster.lease_ms = 2000
    program = start(source)
    program.expect("step")
    (session,) = threaded_cluster.sessions.values()
    if source is IN_PROCESS_POOL:
        threaded_cluster.leaderless = True
        program.process.terminate()
    assert reason in program.finish(70)
    threaded_cluster.leaderless = False
    vacated_s = wait_for(lambda: threaded_cluster.vacated_s)[0]
    assert_ended_before(min(vacated_s, session.deadline_s), program, 2000)


IGNORES_THE_STOP = {
    "blocking work": "run_sync(steps)",
    "a job": IN_THREAD,
    "a child": IN_CHILD,
    "a leftover thread": "run_sync(lambda *_: threading.Thread(target=steps).start())",
    "on_demote": ON_DEMOTE_HANGS,
    "on_promote": """
with coord.sync.Member("payments", "a", on_promote=steps):
    threading.Event().wait()
""",
    "on_demote in a blocked loop": """
def start(_):
    threading.Thread(target=steps, daemon=True).start()
    asyncio.get_running_loop().call_later(0.1, time.sleep, 600)
run(on_promote=start, on_demote=print)
""",
}


@pytest.mark.parametrize("source", IGNORES_THE_STOP.values(), ids=IGNORES_THE_STOP)
def test_in_an_outage_the_process_ends_before_the_lease(threaded_cluster, start, source):
    threaded_cluster.lease_ms = 6000
    program = start(source)
    program.expect("step")
    threaded_cluster.leaderless = True
    assert "the lease is ending" in program.finish(70)
    (session,) = threaded_cluster.sessions.values()
    assert_ended_before(session.deadline_s, program, 6000)


STOPS_IN_TIME = """
def work(grant, stop):
    print("working", grant.term)
    stop.wait()
    time.sleep(0.8)

def warn(grant):
    time.sleep(4)
    print("warned")

options = {"on_demote": lambda _: time.sleep(0.1), "on_at_risk": warn}
with coord.sync.Member("payments", "a", **options) as member:
    member.run_while_primary(work)
"""


def test_work_that_stops_within_its_margin_survives_and_so_does_a_slow_warning(
    threaded_cluster, start
):
    threaded_cluster.lease_ms = 6000
    program = start(STOPS_IN_TIME)
    program.expect("working 1")
    threaded_cluster.leaderless = True
    program.expect("warned")
    threaded_cluster.leaderless = False
    program.expect("working", 2)


def test_after_a_pause_beyond_the_lease_the_cleanup_has_one_margin(threaded_cluster, start):
    threaded_cluster.lease_ms = 6000
    program = start("""
async def work(grant):
    try:
        print("working", grant.term)
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0.5)
        print("cleaned up")
run(work)
""")
    program.expect("working 1")
    program.process.send_signal(signal.SIGSTOP)
    wait_for(lambda: threaded_cluster.vacated_s)
    program.process.send_signal(signal.SIGCONT)
    program.expect("cleaned up")
    program.expect("working", 2)


def test_without_a_margin_the_work_has_the_release_timeout_although_its_loop_is_busy(
    threaded_cluster, start
):
    threaded_cluster.lease_ms = 2000
    program = start("""
def be_busy(loop):
    time.sleep(0.07)
    loop.call_soon(be_busy, loop)

def job(stop):
    print("working")
    stop.wait()
    time.sleep(1.5)
    print("stopped")

async def work(grant):
    if grant.term == 1:
        be_busy(asyncio.get_running_loop())
    await coord.run_blocking(job)
run(work, stop_margin_ms=0)
""")
    program.expect("working")
    threaded_cluster.leaderless = True
    program.expect("stopped")
    threaded_cluster.leaderless = False
    program.expect("working", 2)


def test_a_program_that_exits_without_closing_leaves_no_child_working(start):
    program = start("""
def work(grant, stop):
    print(subprocess.Popen(["sleep", "600"]).pid)
    sys.exit()
member = coord.sync.Member("payments", "a")
member.start()
member.run_while_primary(work)
""")
    pid = int(program.finish().split()[0])
    wait_for(lambda: processes.find(pid) is None)


TERMINATES_AT_ONCE = """
def terminate_children(*_):
    for _ in range(10):
        child = fork(lambda: time.sleep(600))
        child.terminate()
        child.join()
        assert child.exitcode == -signal.SIGTERM
    print("terminated")

async def work(grant):
    terminate_children()
"""


@pytest.mark.parametrize(
    "run",
    [
        "run_sync(terminate_children)",
        "run(work)",
        "import uvloop; run(work, uvloop.run)",
    ],
    ids=["sync", "asyncio", "uvloop"],
)
def test_sigterm_ends_a_forked_child_and_does_not_reach_its_parent(threaded_cluster, start, run):
    program = start(TERMINATES_AT_ONCE + run)
    program.expect("terminated")
    beats = threaded_cluster.count("beats")
    wait_for(lambda: threaded_cluster.count("beats") > beats + 1 or threaded_cluster.vacated_s)
    assert not threaded_cluster.vacated_s
    os.kill(program.process.pid, signal.SIGTERM)
    program.finish()
    assert threaded_cluster.vacated_s


def test_a_thread_that_a_signal_handler_starts_is_not_part_of_the_work(start):
    program = start("""
def shut_down():
    member.close()
    print("closed")

def work(grant, stop):
    signal.raise_signal(signal.SIGTERM)
    stop.wait()
    time.sleep(0.1)
    print("stopped")

with coord.sync.Member("payments", "a") as member:
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=shut_down).start())
    member.run_while_primary(work)
""")
    assert program.finish().split() == ["stopped", "closed"]


def test_a_child_from_outside_the_work_loses_only_a_handler_that_closes(start):
    start("""
def exit_code(handler):
    signal.signal(signal.SIGTERM, handler)
    child = fork(lambda: signal.raise_signal(signal.SIGTERM))
    child.join()
    return child.exitcode

with coord.sync.Member("payments", "a") as member:
    assert exit_code(lambda *_: member.close()) == -signal.SIGTERM
    assert exit_code(lambda *_: sys.stdin.close() or sys.exit(3)) == 3
""").finish()


@pytest.mark.parametrize("children_file", [processes.CHILDREN, "/missing"], ids=["listed", "not"])
def test_a_tree_of_processes_is_found_and_killed(monkeypatch, children_file):
    monkeypatch.setattr(processes, "CHILDREN", children_file)
    with subprocess.Popen(["sh", "-c", "sh -c 'setsid sleep 600; :'; :"]) as shell:
        try:
            wait_for(lambda: len(processes.descendants([shell.pid])) == 2)
            tree = processes.descendants([shell.pid])
            processes.kill_trees([processes.find(shell.pid)])
            wait_for(lambda: not any(process.is_running() for process in tree))
        finally:
            shell.kill()
