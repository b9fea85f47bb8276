"""Lines have their priority in the journal, and no prefix anywhere else."""

import gettext
import logging
import os
import subprocess
import sys
from pathlib import Path

import pytest

from coord.agent.process.server_log import RELAY_VARIABLE, with_levels

pytestmark = pytest.mark.slow

LOGS = """
import logging, os
from coord.agent.process.linux import log
from coord.system.logqueue import stderr

logging.basicConfig(level="DEBUG", format="%(message)s", handlers=[stderr])
for level in range(10, 60, 10):
    logging.log(level, "one\\n<0>two")
log("killed")
stderr.queue.flush(30)
stderr.capture()
os.write(2, b"I0102 gRPC\\nE0102 gRPC\\n")
stderr.flush()
stderr.queue.flush(30)
"""
GUARDIAN = """
import os, socket, sys
from coord.agent.process import guardian

guardian.FLUSH_S = 30
type(guardian.stderr.queue).flush.__defaults__ = (30,)
running = guardian.Guardian(socket.socketpair()[0], None)
os.waitpid(running.spawn(sys.argv[2:], {sys.argv[1]: "1"}, guarded=False, main=True), 0)
running.flush()
"""
SERVER = [
    (6, "12:00 UTC [7] LOG:  statement: SELECT 'PANIC:  '"),
    (4, "12:00 UTC [7] app@db ERROR:  division by zero"),
    (4, "12:00 UTC [7] app@db STATEMENT:  SELECT 1 / 0,"),
    (4, "\t'PANIC:  '"),
    (4, "12:00 UTC [8] FATAL:  the database system is starting up"),
    (2, "12:00 UTC [9] PANIC:  could not write to file"),
    (6, "12:00 0 [Note] InnoDB: started"),
    (4, "12:00 5 [Warning] Aborted connection"),
    (4, "12:00 5 [ERROR] Slave I/O: error connecting to master"),
    (3, "12:00 0 [ERROR] [MY-010119] [Server] Aborting"),
    (6, "<0>anything else"),
]


CATALOGS = sorted(Path("/usr/share/locale").glob("*/LC_MESSAGES/postgres-*.mo"))


def run(folder, *arguments, is_journal=True):
    with (folder / "log").open("w") as log:
        status = os.fstat(log.fileno()) if is_journal else folder.stat()
        env = os.environ | {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
        subprocess.run([sys.executable, *arguments], stderr=log, env=env, timeout=120)
    return (folder / "log").read_text().splitlines()


def test_every_line_of_a_message_has_its_priority(tmp_path):
    expected = [f"<{level}>{text}" for level in "76432" for text in ("one", "| <0>two")]
    expected += ["<3>coord-agent: killed", "I0102 gRPC", "<4>E0102 gRPC"]
    assert run(tmp_path, "-c", LOGS) == expected
    plain = [line[3:] if line[0] == "<" else line for line in expected]
    assert run(tmp_path, "-c", LOGS, is_journal=False) == plain


@pytest.mark.parametrize("name", [RELAY_VARIABLE, "other"])
def test_only_the_lines_of_a_database_get_priorities_and_none_is_lost(tmp_path, name):
    lines = SERVER * 500
    (tmp_path / "lines").write_text("\n".join(text for _, text in lines))
    found = run(tmp_path, "-c", GUARDIAN, name, "sh", "-c", f"cat {tmp_path}/lines >&2")
    assert found == [text if name == "other" else f"<{level}>{text}" for level, text in lines]


def test_a_missing_server_is_an_error(tmp_path):
    [line] = run(tmp_path, "-c", GUARDIAN, RELAY_VARIABLE, tmp_path / "postgres")
    assert line.startswith("<3>coord-agent: cannot run")


@pytest.mark.skipif(not CATALOGS, reason="PostgreSQL's translations are not installed")
def test_each_of_postgresqls_languages_gets_the_same_priorities():
    levels = {"PANIC": logging.CRITICAL, "LOG": logging.INFO, "FATAL": logging.WARNING}
    levels |= {"INFO": logging.INFO, "ERROR": logging.WARNING, "DEBUG": logging.INFO}
    levels |= {"WARNING": logging.WARNING}
    for catalog in CATALOGS:
        with catalog.open("rb") as file:
            translate = gettext.GNUTranslations(file).gettext
        lines, expected = [], []
        for name, level in levels.items():
            for label in (f"{translate(name)}:  ", translate("STATEMENT:  ")):
                lines.append(f"12:00 UTC [7] jörg@db {label}SELECT 'PANIC:  '\n".encode())
                expected.append(level)
        assert [level for level, _ in with_levels(lines)] == expected, catalog
