"""A protected process exits when an event loop hangs, and only then."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

PROGRAM = """
import asyncio, ctypes, os, sys, tempfile, threading, time
from concurrent.futures import Future
from coord.agent.worker_loop import WorkerLoop
from coord.system import hangs, loop_watchdog

hangs.SAMPLE_S, rounds, outlasted = 0.02, 0, threading.Event()

def count_round(seconds):
    global rounds
    if (rounds := rounds + 1) > 1.5 * hangs.ASLEEP_SAMPLES / hangs.RUNNING_WEIGHT:
        outlasted.set()
    time.sleep(seconds)

loop_watchdog.sleep = count_round

async def deadlock():
    threading.Event().wait()

async def endless_loop():
    while True:
        pass

async def stopped_loop():
    asyncio.get_running_loop().stop()
    await asyncio.Event().wait()

def fail(*_):
    raise MemoryError

async def thread_without_memory():
    threading.Thread(target=fail).start()
    await asyncio.Event().wait()

async def lost_result():
    future = Future()
    future.add_done_callback(fail)
    future.set_result(None)

async def idle():
    await asyncio.to_thread(outlasted.wait)

async def excused():
    outlasted.wait()

async def copying():
    with tempfile.TemporaryFile() as file:
        while not outlasted.wait(0.01):
            os.pwrite(file.fileno(), b"data", 0)

async def uninterruptible():
    # The kernel treats the wait for a spawned process's exec like that for a disk.
    os.mkfifo("fifo")
    threading.Thread(target=lambda: (outlasted.wait(), os.open("fifo", os.O_WRONLY))).start()
    libc, actions = ctypes.CDLL(None), ctypes.create_string_buffer(256)
    libc.posix_spawn_file_actions_init(actions)
    libc.posix_spawn_file_actions_addopen(actions, 0, b"fifo", os.O_RDONLY, 0)
    arguments = (ctypes.c_char_p * 2)(b"true")
    libc.posix_spawnp(ctypes.byref(ctypes.c_int()), b"true", actions, None, arguments, None)
    assert outlasted.is_set()

async def subprocess_without_threads():
    from tests.support.shortages import lose_thread, without_threads

    with without_threads(lose_thread):
        child = await asyncio.create_subprocess_exec("sh", "-c", "exit 5")
    assert await child.wait() == 5

async def main(where, work):
    loop_watchdog.protect_process(lambda error: print(repr(error), flush=True), 9)
    if where == "main":
        return await work()
    worker = WorkerLoop("driver")
    worker.is_excused = lambda: work is excused
    await worker.call(work)

if sys.argv[2] == "subprocess_without_threads":
    import tests.support.shortages
asyncio.run(main(sys.argv[1], globals()[sys.argv[2]]))
"""


def run(folder, where, work):
    return subprocess.run(
        [sys.executable, "-c", PROGRAM, where, work],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])},
        capture_output=True,
        text=True,
        timeout=60,
    )


@pytest.mark.parametrize(
    ("where", "work", "said"),
    [
        ("main", "deadlock", "the main event loop hangs in wait (threading.py"),
        ("driver", "deadlock", "the driver loop hangs in wait (threading.py"),
        ("driver", "endless_loop", "the driver loop hangs in endless_loop"),
        ("driver", "stopped_loop", "the driver loop has lost its thread"),
        ("main", "thread_without_memory", "MemoryError"),
        ("main", "lost_result", "MemoryError"),
    ],
)
def test_a_process_that_would_hang_exits_and_says_why(tmp_path, where, work, said):
    ended = run(tmp_path, where, work)
    assert ended.returncode == 9, ended.stderr
    assert said in ended.stdout


@pytest.mark.parametrize(
    "work", ["idle", "excused", "copying", "uninterruptible", "subprocess_without_threads"]
)
def test_a_loop_that_works_or_waits_for_a_disk_is_left_alone(tmp_path, work):
    ended = run(tmp_path, "driver", work)
    assert (ended.returncode, ended.stdout) == (0, ""), ended.stderr
