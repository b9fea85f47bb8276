"""A private PostgreSQL server."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.requirements import find_program, require


def program(name: str) -> str:
    require("postgres")
    return find_program(name)


@contextmanager
def postgres_server() -> Iterator[str]:
    """The connection string of a private server on a Unix socket."""
    # PostgreSQL refuses to run as root; its package brings a user for it.
    user = "postgres" if os.geteuid() == 0 else None
    folder = Path(tempfile.mkdtemp(prefix="coord-postgres-"))
    if user:
        shutil.chown(folder, user)
    data = folder / "data"
    try:
        subprocess.run(
            [program("initdb"), "--no-sync", "--auth=trust", "--username=coord", "-D", data],
            user=user,
            cwd=folder,
            check=True,
            capture_output=True,
        )
        options = f"-k {folder} -c listen_addresses= -c fsync=off"
        control = [program("pg_ctl"), "-D", data, "-w", "-l", folder / "log"]
        subprocess.run([*control, "-o", options, "start"], user=user, cwd=folder, check=True)
        try:
            yield f"host={folder} user=coord dbname=postgres"
        finally:
            subprocess.run([*control, "-m", "immediate", "stop"], user=user, cwd=folder, check=True)
    finally:
        shutil.rmtree(folder)
