"""The process `coord-agent`: arguments, signals, exit codes.

Asked to keep something, it becomes the agent's parent (parent.py), which runs it once more, with
the same words, as the agent.
"""

import os

# gRPC's fork handlers crash forked children. Read when grpc is imported.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

import json
import sys
from collections.abc import Sequence
from pathlib import Path

CHANNEL = "COORD_AGENT_PARENT"
"""As in parent.py."""
BECOME_PARENT = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from coord.agent.parent import main; main(sys.argv[2])"
)
"""Without the site's packages it is there in a few hundredths of a second, and stays small."""
ASKING = ("status", "check", "reload", "reinit", "--help")


def main() -> None:
    """What follows `--` is the program's, whatever it looks like."""
    words = sys.argv[1:]
    end = words.index("--") if "--" in words else len(words)
    if CHANNEL not in os.environ and not set(ASKING) & set(words[:end]):
        _become_parent(words)
    from coord.agent.cli import agent

    agent.main(words[:end], prog_name="coord-agent", obj=tuple(words[end + 1 :]))


def _become_parent(words: Sequence[str]) -> None:
    root = str(Path(__file__).parents[2])
    command = json.dumps([sys.executable, "-m", "coord.agent.main", *words])
    sys.stdout.flush()
    os.execv(sys.executable, [sys.executable, "-ISc", BECOME_PARENT, root, command])


if __name__ == "__main__":
    main()
