"""Command lines of the child processes in tools/bench/systems."""

import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
CLIENTS = ROOT / ".venv/peers/clients"
"""A virtual environment with the other systems' client libraries, and without coord."""


def build_command(system: str, program: str) -> tuple[str, ...]:
    """Return the command that runs a module of a system's package with this interpreter."""
    return sys.executable, "-m", f"tools.bench.systems.{system}.{program}"


def build_client_command(system: str, program: str) -> tuple[str, ...]:
    """Like `build_command`, but use the environment that has the system's client library.

    That environment finds `tools` only in the working directory.
    """
    if system == "coord":
        return build_command(system, program)
    _, *arguments = build_command(system, program)
    return "/usr/bin/env", "-C", str(ROOT), str(CLIENTS / "bin/python"), *arguments
