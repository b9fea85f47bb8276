"""The Python SDK as an executable for the conformance kit."""

import asyncio
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import coord
import coord.sync
from coord.errors import CoordError

env = os.environ


def now() -> int:
    return time.time_ns() // 1_000_000


def work(term: int, is_valid: Callable[[], bool], *stops: threading.Event) -> None:
    print("start", term, now(), flush=True)
    while not any(stop.is_set() for stop in stops):
        at = now()
        if is_valid():
            print("job", term, at, flush=True)
        stops[0].wait(0.02)
    time.sleep(int(env["CONFORMANCE_STOP_MS"]) / 1000)
    print("stop", term, now(), flush=True)


def run_member(*, with_lock: bool) -> None:
    tls = token = None
    if "COORD_CA" in env:
        tls = coord.Tls(ca=env["COORD_CA"], cert=env["COORD_CERT"], key=env["COORD_KEY"])
        token = Path(env["COORD_TOKEN_FILE"])

    def as_primary(grant: coord.Grant, stop: threading.Event) -> None:
        if with_lock:
            repeat(use_lock, stop)
        else:
            work(grant.term, lambda: member.term() == grant.term, stop)

    group = env["COORD_GROUP"] + ("-outer" if with_lock else "")
    with coord.sync.Member(group, env["COORD_MEMBER"], tls=tls, token=token) as member:
        signal.signal(signal.SIGTERM, lambda *_: member.close())
        member.run_while_primary(as_primary)


def repeat(use: Callable[[threading.Event], None], stop: threading.Event) -> None:
    while not stop.is_set():
        try:
            use(stop)
        except CoordError as error:
            print(error, file=sys.stderr)
        stop.wait(0.1)


def timeouts() -> dict[str, Any]:
    wait_ms = int(env["CONFORMANCE_WAIT_MS"])
    waits = env["CONFORMANCE_LOCK"] != "no-wait"
    return {"timeout_ms": wait_ms if waits else 0, "open_timeout_ms": wait_ms}


def use_lock(outer_stop: threading.Event) -> None:
    with coord.sync.lock(env["COORD_GROUP"], **timeouts()) as grant:
        work(grant.term, grant.is_held, grant.stop, outer_stop)


def use_outer_lock(_: threading.Event) -> None:
    with coord.sync.lock(env["COORD_GROUP"] + "-outer", **timeouts()) as grant:
        repeat(use_lock, grant.stop)


async def cancel_locks() -> None:
    while True:
        stop = threading.Event()
        try:
            async with (
                asyncio.timeout(None) as timeout,
                coord.lock(env["COORD_GROUP"], **timeouts()) as grant,
            ):
                timeout.reschedule(asyncio.get_running_loop().time() + 0.2)
                try:
                    await asyncio.to_thread(work, grant.term, grant.is_held, stop)
                finally:
                    stop.set()
        except (CoordError, TimeoutError) as error:
            print(repr(error), file=sys.stderr)
        await asyncio.sleep(0.1)


def main() -> None:
    # The SDK ends stuck work with an exec, and exits later. The kit sees that as the end of stdout.
    os.set_inheritable(1, False)
    print("supports exit-by-deadline locks node-list", flush=True)
    match env.get("CONFORMANCE_LOCK"):
        case "wait" | "no-wait":
            repeat(use_lock, threading.Event())
        case "in-lock":
            repeat(use_outer_lock, threading.Event())
        case "cancel":
            asyncio.run(cancel_locks())
        case mode:
            run_member(with_lock=mode == "in-member")


if __name__ == "__main__":
    main()
