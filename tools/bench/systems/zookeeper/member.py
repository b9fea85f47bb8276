"""One member in a ZooKeeper election, so that it can be killed: kazoo's own recipe.

python member_zookeeper.py GROUP NAME LEASE_MS
"""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.protocol.states import KazooState
from kazoo.retry import KazooRetry

from tools.bench.generators.members import arguments, tell

POLL_S = 0.02


class Session:
    """Whether this member may still rely on its session."""

    def __init__(self, lease_s: float) -> None:
        self._lease_s = lease_s
        self._away_since: float | None = None
        self._lost = threading.Event()

    def listen(self, state: str) -> None:
        if state == KazooState.CONNECTED:
            self._away_since = None
        elif self._away_since is None:
            self._away_since = time.monotonic()
        if state == KazooState.LOST:
            self._lost.set()

    def wait_until_lost(self) -> None:
        """Nobody tells a member that is cut off: it has to look at its own clock."""
        while not self._lost.wait(POLL_S):
            since = self._away_since
            if since is not None and time.monotonic() - since > self._lease_s:
                return


def main() -> None:
    own = arguments()
    patience = KazooRetry(max_tries=-1, delay=0.02, max_delay=0.2)
    client = KazooClient(
        os.environ["COORD_ENDPOINTS"], timeout=own.lease_s, connection_retry=patience
    )
    client.start(timeout=30)
    pool = ThreadPoolExecutor()
    while True:
        session = Session(own.lease_s)
        client.add_listener(session.listen)
        lock = client.Election(f"/{own.group}", own.name).lock
        winning = pool.submit(lock.acquire)
        try:
            while own.name not in lock.contenders():
                time.sleep(POLL_S)
            tell("joined")
            winning.result()
            tell("promoted", client.last_zxid)
            session.wait_until_lost()
            tell("demoted")
            lock.release()
        except KazooException:
            time.sleep(POLL_S)
        client.remove_listener(session.listen)


if __name__ == "__main__":
    main()
