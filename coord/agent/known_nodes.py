"""Stores the agent's cluster and the nodes that it has learned. After a reload or a restart it
stays with that cluster, and finds it even if its configured endpoints are gone."""

import asyncio
import json
import logging
from pathlib import Path

from coord.client.transport.directory import NodeDirectory
from coord.system.file_calls import in_file_thread
from coord.system.files import write_atomically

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
            content = json.dumps(directory.snapshot()).encode()
            await in_file_thread(write_atomically, state / FILE, content)
        except OSError as error:
            log.warning("cannot write %s: %s", state / FILE, error)
