"""Finds timelines in the archive that are not this database's, as after pg_upgrade."""

import re
import subprocess
import tempfile
from pathlib import Path
from typing import Final

from coord.agent.databases.postgres.config.configuration import Configuration
from coord.agent.databases.postgres.config.settings import Postgres

TIMEOUT_S: Final = 5


def foreign_timeline(settings: Postgres, timeline: int) -> str:
    """For a primary on `timeline`: the problem, if the archive has a later one. A standby asks for
    the same file, and tries to follow what it finds. Blocks, and raises OSError."""
    command = Configuration(settings).configured().get("restore_command")
    if not command:
        return ""
    name = f"{timeline + 1:08X}.history"
    with tempfile.TemporaryDirectory(prefix="coord-", dir="/tmp") as directory:
        settings.chown(Path(directory))
        target = Path(directory, name)
        values = {"%f": name, "%p": str(target), "%r": "0" * 24, "%%": "%"}
        script = re.sub("%[fpr%]", lambda found: values[found[0]], command)
        argv = settings.as_account(("timeout", "-sKILL", str(TIMEOUT_S), "sh", "-c", script))
        null = subprocess.DEVNULL
        failed = subprocess.call(argv, cwd=settings.data, stdin=null, stdout=null, stderr=null)
        if failed or not target.exists() or not target.stat().st_size:
            return ""
    return (
        f"the WAL archive has a timeline that is not this database's ({name}): a standby would try "
        f"to follow it, and fail to start. Point archive_command and restore_command of all "
        f"members at an empty archive"
    )
