"""The Python SDK as an executable for the conformance kit."""

import os
import signal
import threading
import time
from pathlib import Path

import coord
import coord.sync


def now() -> int:
    return time.time_ns() // 1_000_000


def main() -> None:
    # The SDK ends stuck work with an exec, and exits later. The kit sees that as the end of stdout.
    os.set_inheritable(1, False)
    env = os.environ
    tls = token = None
    if "COORD_CA" in env:
        tls = coord.Tls(ca=env["COORD_CA"], cert=env["COORD_CERT"], key=env["COORD_KEY"])
        token = Path(env["COORD_TOKEN_FILE"])

    def work(grant: coord.Grant, stop: threading.Event) -> None:
        print("start", grant.term, now(), flush=True)
        while not stop.is_set():
            at = now()
            if member.term() == grant.term:
                print("job", grant.term, at, flush=True)
            stop.wait(0.02)
        time.sleep(int(env["CONFORMANCE_STOP_MS"]) / 1000)
        print("stop", grant.term, now(), flush=True)

    with coord.sync.Member(env["COORD_GROUP"], env["COORD_MEMBER"], tls=tls, token=token) as member:
        signal.signal(signal.SIGTERM, lambda *_: member.close())
        member.run_while_primary(work)


if __name__ == "__main__":
    main()
