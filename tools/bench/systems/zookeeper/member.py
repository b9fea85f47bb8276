"""One candidate in kazoo's election recipe, in its own process so that it can be killed.

Arguments: GROUP NAME LEASE_MS
"""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.protocol.states import KazooState
from kazoo.retry import KazooRetry

from tools.bench.generators.members import parse_arguments, print_event

POLL_S = 0.02


class Session:
    """Tracks whether this member may still rely on its session."""

    def __init__(self, lease_s: float) -> None:
        self._lease_s = lease_s
        self._disconnected_since: float | None = None
        self._lost = threading.Event()

    def handle_state(self, state: str) -> None:
        if state == KazooState.CONNECTED:
            self._disconnected_since = None
        elif self._disconnected_since is None:
            self._disconnected_since = time.monotonic()
        if state == KazooState.LOST:
            self._lost.set()

    def wait_until_lost(self) -> None:
        """A partitioned member gets no expiry event, so it has to check its own clock."""
        while not self._lost.wait(POLL_S):
            since = self._disconnected_since
            if since is not None and time.monotonic() - since > self._lease_s:
                return


def main() -> None:
    args = parse_arguments()
    retry = KazooRetry(max_tries=-1, delay=0.02, max_delay=0.2)
    client = KazooClient(
        os.environ["COORD_ENDPOINTS"], timeout=args.lease_s, connection_retry=retry
    )
    client.start(timeout=30)
    pool = ThreadPoolExecutor()
    while True:
        session = Session(args.lease_s)
        client.add_listener(session.handle_state)
        lock = client.Election(f"/{args.group}", args.name).lock
        winning = pool.submit(lock.acquire)
        try:
            while args.name not in lock.contenders():
                time.sleep(POLL_S)
            print_event("joined")
            winning.result()
            print_event("promoted", client.last_zxid)
            session.wait_until_lost()
            print_event("demoted")
            lock.release()
        except KazooException:
            time.sleep(POLL_S)
        client.remove_listener(session.handle_state)


if __name__ == "__main__":
    main()
