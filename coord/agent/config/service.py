"""Finds the state directory of an agent that runs under the shipped systemd unit.

systemd passes it to the agent in a variable, which a command in an operator's shell does not have.
"""

import os
from pathlib import Path

CONFIG_DIRECTORY = Path("/etc/coord/agents")
STATE_DIRECTORY = Path("/var/lib/coord-agent")


def find_service_state(config: Path) -> Path | None:
    """None unless `config` is the file of a coord-agent@ service that has been started before."""
    if config.suffix != ".toml" or config.parent.resolve() != CONFIG_DIRECTORY.resolve():
        return None
    state = STATE_DIRECTORY / config.stem
    return state if os.path.isdir(state) else None
