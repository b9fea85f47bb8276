"""How long routers may delay a planned move. No safety rule depends on these times.

Each function takes the group's `release_timeout`.
"""

DRAIN_TIMEOUT_MS = 5_000
"""The longest wait for a router that is silent, or that sends no status."""
PREPARE_TIMEOUT_MS = 15_000
CHECKPOINT_MS = 5_000
MARGIN_MS = 2_000
"""For a router to learn of a drain, close what outlasts it, and report that."""


def request_timeout_ms(release_ms: int) -> int:
    """How long a request or a transaction may go on."""
    return max(release_ms, DRAIN_TIMEOUT_MS)


def prepare_timeout_ms(release_ms: int) -> int:
    """For the owner to wait for open transactions and make a checkpoint, before routers drain. No
    caller is held meanwhile."""
    return max(PREPARE_TIMEOUT_MS, release_ms + CHECKPOINT_MS)


def drain_timeout_ms(release_ms: int) -> int:
    """Two waits for requests. A router makes one before it holds callers and one after. A member
    that withdraws waits once for the routers, and once for its database sessions."""
    return 2 * request_timeout_ms(release_ms) + MARGIN_MS


def move_timeout_ms(release_ms: int) -> int:
    """From the request to the release: the preparation, the drain, the withdrawal and the stop."""
    return prepare_timeout_ms(release_ms) + 2 * drain_timeout_ms(release_ms) + release_ms
