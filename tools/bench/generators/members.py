"""Arguments and output of the `member` processes, for any system."""

import json
import sys
import time
from typing import NamedTuple


def print_event(event: str, term: int = 0) -> None:
    """Print a "joined", "promoted" or "demoted" event as JSON."""
    at_ns = time.monotonic_ns()  # before printing, which takes time
    print(json.dumps({"event": event, "term": term, "at_ns": at_ns}), flush=True)


class Arguments(NamedTuple):
    group: str
    name: str
    lease_s: float
    extra: list[str]


def parse_arguments() -> Arguments:
    group, name, lease_ms, *extra = sys.argv[1:]
    return Arguments(group, name, int(lease_ms) / 1000, extra)
