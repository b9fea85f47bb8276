"""Processes that compete for two locks, and the check of what they have recorded.

Each runs on a gateway's host, and so shares the faults of its network. It writes one claims file
for each lock (see `tools.harness.ownership`). Arguments: DIRECTORY NAME
"""

import random
import sys
import time
from pathlib import Path
from threading import Thread
from typing import NamedTuple

import coord.sync
from coord.errors import CoordError
from tools.chaos.bystanders import POLL_S, ClaimsFile
from tools.chaos.checker import count_term_regressions
from tools.harness.ownership import Claim, overlaps, read_claims

QUEUED, TEMPORARY = LOCKS = ("queued-lock", "temporary-lock")
"""The first has a group, and its users wait. The second has none, and its users do not wait."""
GROUP_CONFIG = f'[[group]]\nname = "{QUEUED}"\nlease = "1s"\n'
HOLD_MAX_S = {QUEUED: 2.0, TEMPORARY: 0.5}
"""The first exceeds the lease, so that leases run out during uses."""
PAUSE_MAX_S = 3.0
TEMPORARY_LEASE_MS = 3_000
"""Shorter than the default, so that it too runs out during faults."""


class LockResult(NamedTuple):
    uses: int
    overlaps: int
    terms_back: int


def read_uses(directory: Path, lock: str) -> list[list[Claim]]:
    """Return the uses of each process."""
    return [read_claims(path) for path in directory.glob(f"{lock}.*")]


def were_taken(directory: Path, since_ns: int) -> bool:
    return all(
        any(use.from_ns > since_ns for own in read_uses(directory, lock) for use in own)
        for lock in LOCKS
    )


def check(directory: Path) -> LockResult:
    locks = [read_uses(directory, lock) for lock in LOCKS]
    return LockResult(
        uses=sum(len(own) for users in locks for own in users),
        overlaps=sum(map(overlaps, locks)),
        terms_back=sum(count_term_regressions(users, ()) for users in locks),
    )


def use_once(lock: str, claims: ClaimsFile) -> None:
    """Ignore `grant.stop`, so that the claim lasts for as long as the SDK allows."""
    taking = coord.sync.lock(lock)
    if lock == TEMPORARY:
        taking = coord.sync.lock(lock, create=True, timeout_ms=0, lease_ms=TEMPORARY_LEASE_MS)
    with taking as grant:
        until_ns = time.monotonic_ns() + random.uniform(0, HOLD_MAX_S[lock]) * 1e9
        while (now_ns := time.monotonic_ns()) < until_ns and grant.is_held():
            claims.update(grant.term, now_ns)
            time.sleep(POLL_S)


def use_repeatedly(lock: str, claims: ClaimsFile) -> None:
    while True:
        try:
            use_once(lock, claims)
        except CoordError as error:
            print(f"{lock}: {error!r}", flush=True)
        claims.update(None, 0)  # A repeated term must get a line of its own.
        time.sleep(random.uniform(0, PAUSE_MAX_S))


def main(directory: str, name: str) -> None:
    claims = {lock: ClaimsFile(Path(directory, f"{lock}.{name}")) for lock in LOCKS}
    Thread(target=use_repeatedly, args=(TEMPORARY, claims[TEMPORARY]), daemon=True).start()
    use_repeatedly(QUEUED, claims[QUEUED])


if __name__ == "__main__":
    main(*sys.argv[1:])
