"""The process that dumps all databases of a server into a folder.

It gives up when a session has waited too long for a dump's locks, or the disk gets too full. It
runs under the guardian, which kills it together with the dump's program. Its job is a JSON object
in an environment variable, because that has the passwords.
"""

import json
import os
import subprocess
import sys
from concurrent.futures import Future, wait
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Final

from coord.agent.backups.servers import DumpedMysql, DumpedPostgres, DumpedServer, GiveUp
from coord.core.backup_names import dump_name
from coord.sqldump import spool
from coord.system.clock import monotonic_s
from coord.system.memory import OOM_SCORE_FILE
from coord.system.thread_pool import background

JOB_VARIABLE: Final = "COORD_BACKUP_JOB"
NICE: Final = ("nice", "-n", "10")
"""Not for this process, which must notice a waiting session in time."""
BLOCKED_S: Final = 2.0
CHECK_S: Final = 0.2
MESSAGE_BYTES: Final = 4000


def write(source: IO[bytes], path: Path) -> None:
    """Syncs each part, so that neither commits nor a kill wait for a large write to the disk."""
    with open(path, "xb", opener=lambda at, flags: os.open(at, flags, 0o600)) as file:
        while part := source.read(spool.PART_BYTES):
            if spool.room(str(path.parent), len(part)) < 1:
                raise GiveUp(f"it would leave too little space free in {path.parent.parent}")
            file.write(part)
            file.flush()
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _last_line(messages: IO[bytes]) -> str:
    """Passes all lines on to the agent's log. Returns the last one about an error."""
    last = ""
    while line := messages.readline(MESSAGE_BYTES).decode(errors="replace"):
        sys.stderr.write(line)
        last = line if "error" in line or "error" not in last else last
    return last


def dump(server: DumpedServer, database: str, folder: Path) -> None:
    argv, environment = server.command(database)
    server.blocked()
    pipe = subprocess.PIPE
    program = subprocess.Popen(
        [*NICE, *argv], env=os.environ | environment, stdout=pipe, stderr=pipe
    )
    try:
        assert program.stdout is not None
        assert program.stderr is not None
        message = background.submit(_last_line, program.stderr)
        _watch(server, background.submit(write, program.stdout, folder / dump_name(database)))
        if status := program.wait():
            raise GiveUp(message.result() or f"its program has ended with the status {status}")
        server.blocked()
    finally:
        program.kill()


def _watch(server: DumpedServer, writing: Future[None]) -> None:
    waiting: dict[int, float] = {}
    """For each blocked session, the last moment at which it is known not to have waited."""
    checked_s = monotonic_s()
    while not wait([writing], CHECK_S).done:
        before_s, checked_s = checked_s, monotonic_s()
        waiting = {one: waiting.get(one, before_s) for one in server.blocked()}
        if any(monotonic_s() - since_s >= BLOCKED_S for since_s in waiting.values()):
            raise GiveUp(f"a session has waited {BLOCKED_S:.0f} s for a lock")
    writing.result()


def _log_in(job: dict[str, Any]) -> DumpedServer:
    kind = DumpedPostgres if "pg_dump" in job else DumpedMysql
    *first, last = job["passwords"]
    for password in first:
        with suppress(Exception):
            return kind(job, password)
    return kind(job, last)


def _run(job: dict[str, Any]) -> str:
    """Returns the cause of a failure."""
    with suppress(OSError):  # The kernel should kill the dump rather than the server.
        Path(OOM_SCORE_FILE).write_text("1000")
    subject = ""
    try:
        server = _log_in(job)
        for database in server.databases():
            subject = f"{database}: "
            if database in server.databases():  # It may have been dropped meanwhile.
                dump(server, database, Path(job["folder"]))
    except Exception as error:
        return subject + " ".join((str(error) or repr(error)).split())
    return ""


if __name__ == "__main__":
    given = json.loads(os.environ.pop(JOB_VARIABLE))
    if failure := _run(given):
        try:
            print(failure, file=sys.stderr, flush=True)
            Path(given["cause_file"]).write_text(failure[:MESSAGE_BYTES], "utf-8", "replace")
        finally:
            os._exit(1)  # Threads may be blocked.
