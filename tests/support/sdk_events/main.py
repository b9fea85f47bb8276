"""Does the same as main.go: see test_go_sdk.py."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import coord.sync
from coord.errors import LockLost, LockTimeout

group, kind, event = sys.argv[1:]


def work(_, stop):
    print("working", flush=True)
    match event:
        case "failure":
            sys.stdin.read(1)
            raise RuntimeError("failed")
        case "stuck":
            threading.Event().wait()
        case "nested":
            work_under_lock()
        case "timeout":
            ThreadPoolExecutor().submit(work_under_lock, 2000).result()
    stop.wait()


def work_under_lock(timeout_ms=None):
    with coord.sync.lock(group, timeout_ms=timeout_ms) as grant:
        work(grant, grant.stop)


if kind == "member":
    with coord.sync.Member(group=group, member="a") as member:
        member.run_while_primary(work)
try:
    work_under_lock()
    print("result: done")
except LockTimeout:
    print("result: locked")
except LockLost:
    print("result: lost")
