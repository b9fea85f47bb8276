"""Finds the highest restore epoch that an earlier cluster may have had.

A backup does not know of the clusters that were restored from it, and the clock may be behind the
one that chose their epochs. An epoch that is too high costs nothing, so every trace counts.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Final

from coord.client.records import PROMOTED
from coord.core.fsm.restore import EPOCH_MAX, epochs_in_ids
from coord.core.identity import EPOCH_MS, EPOCH_START_MS
from coord.core.ids import TERM_COUNTER_BITS
from coord.deployment.directory.git import git
from coord.deployment.directory.history import HISTORY_FILE
from coord.deployment.directory.restore_record import FOLDER
from coord.deployment.layout import AGENT_FILE, CLUSTER_FILE, HOSTS

HOST_TRACES: Final = rf"""{{
  find "$@" /var/lib/coord-agent /var/lib/coord-router -maxdepth 3 -type f \
    \( -name identity -o -name session.json -o -name router.json \) -exec grep -ah '' {{}} +
  grep -ah '' /etc/coord/cluster.toml /etc/coord/agents/*.toml /var/lib/coord-deploy/deployment
  for unit in $UNITS; do
    journalctl "--unit=$unit" --output=cat | grep -a "{PROMOTED}" | tail -n 100
  done
}} 2>/dev/null |
  grep -aoE -- '-r[0-9]{{7}}\b|"epoch": ?[0-9]+| term [0-9]+|^[0-9-]{{10}}T[0-9:]{{8}}Z ' | sort -u
"""
"""A script that prints what a host's nodes, agents and routers know. Its arguments are further
folders with their state, and $UNITS names the agents."""
_DEPLOYED_AT: Final = re.compile(r"(?m)^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ(?= )")


def directory_traces(directory: Path) -> Iterator[str]:
    """The texts of the directory, and of its history in git, that may name a restored cluster."""
    patterns = (CLUSTER_FILE, HISTORY_FILE, f"services/*/{HOSTS}/*/{AGENT_FILE}")
    for path in (path for pattern in patterns for path in directory.glob(pattern)):
        with suppress(OSError):
            yield path.read_text(errors="replace")
    yield from (path.name for path in directory.glob(f"{FOLDER}/*"))
    yield git(directory, "log", "--all", "--patch", "--format=", "--", CLUSTER_FILE) or ""


def highest_epoch(traces: Iterable[str]) -> int:
    """A restore is recorded as a deployment, so the time of one counts like an epoch."""
    text = "\n".join(traces)
    epochs = epochs_in_ids(text)
    epochs += map(int, re.findall(r'"epoch": ?(\d{1,9})\b', text))
    epochs += (int(term) >> TERM_COUNTER_BITS for term in re.findall(r" term (\d{1,19})\b", text))
    for time in _DEPLOYED_AT.findall(text):
        with suppress(ValueError):
            wall_ms = int(datetime.fromisoformat(time).timestamp()) * 1000
            epochs.append((wall_ms - EPOCH_START_MS) // EPOCH_MS)
    return max((0, *(one for one in epochs if one < EPOCH_MAX)))
