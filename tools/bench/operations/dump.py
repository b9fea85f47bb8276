"""The CPU time that a MariaDB server spends on the dump of many small tables."""

import getpass
import shutil
import subprocess
from contextlib import closing, suppress
from pathlib import Path

import pymysql

from coord.errors import Unavailable
from coord.sqldump.dump import dump
from coord.sqldump.session import SqlSession
from tools.bench.process_stats import cpu_ms
from tools.polling import wait_for

WITHOUT_SYNCS = (
    "--debug-no-sync",
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-file-per-table=0",
)
"""So that the tables are created quickly."""


def measure(folder: Path, tables: int) -> float:
    if not (program := shutil.which("mariadbd") or shutil.which("/usr/sbin/mariadbd")):
        raise Unavailable("MariaDB is not installed: run scripts/setup")
    user, socket = getpass.getuser(), folder / "socket"
    options = ("--no-defaults", f"--datadir={folder}/data", f"--user={user}", *WITHOUT_SYNCS)
    subprocess.run(("mariadb-install-db", *options), check=True, capture_output=True)

    def connect() -> SqlSession | None:
        with suppress(pymysql.OperationalError):
            return SqlSession(login, "")
        return None

    login = {"unix_socket": str(socket), "user": user}
    command = (program, *options, f"--socket={socket}", "--skip-networking")
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
        try:
            with closing(wait_for(connect)) as session:
                session.query("CREATE DATABASE many")
                for number in range(tables):
                    session.query(
                        f"CREATE TABLE many.t{number} (PRIMARY KEY (n)) SELECT 1 n, 'x' v"
                    )
            before_ms = cpu_ms(server.pid)
            for _ in dump(login, "many"):
                pass
            return cpu_ms(server.pid) - before_ms
        finally:
            server.kill()
