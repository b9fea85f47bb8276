"""A WAL archive for a PostgreSQL `Cluster`, which can fail, hang and be recovered from."""

import json
from typing import Any

from coord.agent.databases.replication.timeline import switch_points
from coord.daemon.local import LOOPBACK
from tools.harness.databases import Cluster, Host, kill_trees, wait_for

SCRIPT = """\
cd {directory} || exit 1
while [ -e hanging ]; do sleep 0.1; done
[ -e failing ] && exit 1
if [ -e "$2.gz" ]; then
    echo "$2" >> repeated
    [ ! -e strict ] && gzip -dc "$2.gz" | cmp -s - "$OLDPWD/$1"
else
    gzip -1 < "$OLDPWD/$1" > "part.$$" && mv "part.$$" "$2.gz"
fi
"""
"""Never overwrites a file, and accepts an identical one again unless the archive is `strict`."""


class WalArchive:
    """Create it before the hosts start."""

    def __init__(self, cluster: Cluster, mode: str = "on") -> None:
        self._cluster = cluster
        self.directory = cluster.mkdir("archive")
        script = self.directory / "store"
        script.write_text(SCRIPT.format(directory=self.directory))
        cluster.options += [f"archive_mode={mode}", f"archive_command=sh {script} %p %f"]

    def set(self, **states: bool) -> None:
        """The states are `failing`, `hanging` and `strict`."""
        for state, on in states.items():
            if on:
                (self.directory / state).touch()
            else:
                (self.directory / state).unlink(missing_ok=True)

    def has(self, *names: str) -> bool:
        return all((self.directory / f"{name}.gz").exists() for name in names)

    def repeated(self) -> list[str]:
        """The files that it was given although it had them."""
        path = self.directory / "repeated"
        return path.read_text().split() if path.exists() else []

    def warnings(self) -> list[str]:
        """Those in `coordctl status` that are about WAL."""
        status = json.loads(self._cluster.coordctl("-o", "json", "status").stdout)
        found = status.get("warning_details", ())
        return [one["message"] for one in found if one["code"].startswith("wal_")]

    def gaps(self, primary: Host, last: str) -> list[str]:
        """The files that it lacks along the primary's history, from its first segment to `last`."""
        size = int(primary.value("SELECT bytes_per_wal_segment FROM pg_control_init()"))
        per_name = (1 << 32) // size
        first = min((path.stem for path in self.directory.glob(f"{'?' * 24}.gz")), default=last)
        start, end = (int(one[8:16], 16) * per_name + int(one[16:], 16) for one in (first, last))
        current = int(last[:8], 16)
        history = (
            (primary.data / f"pg_wal/{current:08X}.history").read_text() if current > 1 else ""
        )
        names = []
        for timeline, position in [*switch_points(history), (current, (end + 1) * size)]:
            names += [f"{timeline:08X}.history"] * (timeline > 1)
            for number in range(start, position // size):
                names.append(f"{timeline:08X}{number // per_name:08X}{number % per_name:08X}")
            start = max(start, position // size)
        return [name for name in names if not self.has(name)]

    def take_base_backup(self, primary: Host) -> None:
        """Without WAL, so that a recovery has only the archive."""
        cluster = self._cluster
        cluster.tool(
            *("env", f"PGPASSWORD={cluster.password}", cluster.bin / "pg_basebackup"),
            *("-h", LOOPBACK, "-p", str(primary.port), "-U", "coord", "-c", "fast", "-X", "none"),
            *("--no-sync", "-D", self.directory / "base"),
        )

    def recover(self, query: str) -> list[Any]:
        """Recovers the base backup to the end of the archive, and runs a query on the result."""
        cluster, data = self._cluster, self.directory / "base"
        recovered = Host(cluster, "recovered")
        (data / "recovery.signal").touch()
        stored = f"{self.directory}/%f.gz"
        options = {
            "port": recovered.port,
            "listen_addresses": LOOPBACK,
            "archive_mode": "off",
            "restore_command": f"test -e {stored} && gzip -dc {stored} > %p",
        }
        argv = (f"--{name}={value}" for name, value in options.items())
        server = cluster.spawn(
            "recovered", *cluster.as_account, cluster.bin / "postgres", "-D", data, *argv
        )
        try:
            wait_for(lambda: server.poll() is not None or recovered.writable(), "recovery", 600)
            assert server.poll() is None, f"the recovery failed:\n{recovered.log()[-2000:]}"
            return recovered.sql(query)
        finally:
            kill_trees(server)


def close_segment(primary: Host) -> str:
    """Writes to the current segment, ends it and returns its name. Waits for no standby."""
    ((name,),) = primary.sql(
        "SELECT pg_logical_emit_message(false, 'test', '')",
        "SELECT pg_walfile_name(pg_switch_wal())",
    )
    return str(name)
