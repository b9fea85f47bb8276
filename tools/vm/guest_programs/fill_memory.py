#!/usr/bin/python3 -IS
"""A program that has nothing to do with coord, and takes the memory of a guest.

Usage: fill-memory grow             allocate until the OOM killer ends it
       fill-memory hold SECONDS     use all but a few megabytes, and half of the swap
       fill-memory swarm SECONDS    keep starting processes that are smaller than any of coord's

The seconds count from when memory is short.
"""

import ctypes
import mmap
import os
import random
import signal
import sys
import time
from collections.abc import Callable

MB = 1 << 20
LEFT = 4 * MB
SHORT = 32 * MB
PR_SET_PDEATHSIG = 1


def meminfo() -> dict[str, int]:
    with open("/proc/meminfo") as file:
        return {row[0].rstrip(":"): int(row[1]) << 10 for row in map(str.split, file)}


def touch(block: mmap.mmap) -> mmap.mmap:
    block[:: mmap.PAGESIZE] = b"x" * (len(block) // mmap.PAGESIZE)
    return block


def allocate(size: int) -> mmap.mmap:
    return touch(mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE))


def grow() -> None:
    blocks = []
    while True:
        blocks.append(allocate(MB))


def hold() -> None:
    """Uses its memory over and over, so that the kernel finds no idle pages to swap out."""
    blocks = []
    while True:
        while (now := meminfo())["MemAvailable"] > LEFT or now["SwapFree"] > now["SwapTotal"] / 2:
            blocks.append(allocate(MB))
        for block in blocks:
            touch(block)
        # As a backup does, which pushes other files out of the page cache.
        with open("/dev/vda", "rb", buffering=0) as disk:
            disk.seek(random.randrange(1000) * MB)
            for _ in range(16):
                disk.read(MB // 4)


def stay_small() -> None:
    block = allocate(3 * MB)
    while True:
        time.sleep(5)
        touch(block)


def keep_starting(work: Callable[[], None], seconds: float, *, one_at_a_time: bool) -> None:
    """The kernel ends this process by a timer, and its children with it. In a guest that thrashes,
    neither this loop nor systemd may get to run for many minutes."""
    set_oom_score(-1000)
    prctl = ctypes.CDLL(None).prctl
    children, timed = 0, False
    while True:
        if not timed and meminfo()["MemAvailable"] < SHORT:
            signal.setitimer(signal.ITIMER_REAL, seconds)
            timed = True
        if not (children and one_at_a_time):
            if not os.fork():
                prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
                set_oom_score(0)
                work()
            children += 1
        while children and os.waitpid(-1, os.WNOHANG)[0]:
            children -= 1
        time.sleep(0.5 if one_at_a_time else 0.02)


def set_oom_score(score: int) -> None:
    with open("/proc/self/oom_score_adj", "w") as file:
        file.write(str(score))


match sys.argv[1:]:
    case ["grow"]:
        grow()
    case ["hold", seconds]:
        keep_starting(hold, float(seconds), one_at_a_time=True)
    case ["swarm", seconds]:
        keep_starting(stay_small, float(seconds), one_at_a_time=False)
    case _:
        sys.exit(__doc__)
