"""Stores the nodes that the agent has learned, so that it finds the cluster after a reload or a
restart even if its configured endpoints are gone."""

import asyncio
import json
import logging
from pathlib import Path

from coord.client.directory import NodeDirectory

log = logging.getLogger("coord.agent")

FILE = "nodes.json"


def restore(state: Path, directory: NodeDirectory) -> None:
    """Ignores a missing or damaged file: the configured endpoints remain."""
    try:
        directory.restore(json.loads((state / FILE).read_text()))
    except FileNotFoundError:
        pass
    except (OSError, ValueError, KeyError, TypeError) as error:
        log.warning("%s is ignored: %r", state / FILE, error)


async def keep_saved(state: Path, directory: NodeDirectory) -> None:
    """Writes the file after each change, until it is cancelled."""
    changed = asyncio.Event()
    directory.on_change = changed.set
    while True:
        await changed.wait()
        changed.clear()
        try:
            await asyncio.to_thread(_write, state, json.dumps(directory.snapshot()))
        except (OSError, RuntimeError) as error:  # RuntimeError: no thread could be started.
            log.warning("cannot write %s: %s", state / FILE, error)


def _write(state: Path, text: str) -> None:
    temporary = state / f"{FILE}.new"
    temporary.write_text(text)
    temporary.replace(state / FILE)
