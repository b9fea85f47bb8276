"""A MariaDB server. It is cloned by loading a dump."""

import os
import pwd
import re
from pathlib import Path
from typing import ClassVar, Final

from coord.agent.drivers.mysql.configuration import write_private
from coord.agent.drivers.mysql.layout import log_base
from coord.agent.drivers.mysql.options import Options, quoted
from coord.agent.drivers.mysql.provisioning import Provisioner, Staging
from coord.agent.drivers.mysql.server import Server
from coord.agent.drivers.mysql.settings import ServerSettings
from coord.errors import StorageError
from coord.net.addresses import split_address

POSITION: Final = "position"
"""In the scratch directory: the GTIDs of the copy, one per line."""


class MariadbProvisioner(Provisioner):
    temporary_options = (
        *("--skip-slave-start", "--innodb-flush-log-at-trx-commit=0"),
        # From 11.4 on, a server without a certificate generates an RSA key, which is slow.
        *("--skip-ssl", "--loose-require-secure-transport=OFF"),
    )
    # A replicated statement may need a temporary table that the standby has lost in a restart.
    group_options: ClassVar[Options] = {"binlog-format": "ROW"}

    @staticmethod
    def initialize_command(
        settings: ServerSettings, defaults: str, target: Path
    ) -> tuple[str, ...]:
        # Binary tarballs have it in scripts/.
        programs, name = settings.programs, "mariadb-install-db"
        script = programs / name if (programs / name).exists() else programs / "../scripts" / name
        user = settings.account or pwd.getpwuid(os.geteuid()).pw_name
        options = (f"--datadir={target}", "--skip-test-db", f"--auth-root-socket-user={user}")
        return (str(script), defaults, *options)

    async def _copy(self, staging: Staging, source: str) -> None:
        settings, dump = self._settings, staging.scratch / "dump.sql"
        host, port = split_address(source)
        client = ("--no-defaults", f"--user={settings.role}", "--max-allowed-packet=1G")
        tls: tuple[str, ...] = ("--skip-ssl-verify-server-cert",)
        if settings.tls_ca:
            tls = (f"--ssl-ca={settings.tls_ca}", "--ssl-verify-server-cert")
        if settings.tls_cert:
            tls += (f"--ssl-cert={settings.tls_cert}", f"--ssl-key={settings.tls_key}")
        await self._initialize(staging, staging.data)
        await self._run(
            *(str(settings.programs / "mariadb-dump"), *client, f"--result-file={dump}"),
            *(f"--host={host}", f"--port={port}", "--protocol=tcp", "--ssl", *tls),
            *("--all-databases", "--single-transaction", "--master-data=1", "--gtid"),
            *("--routines", "--events", "--hex-blob"),
            source=source,
        )
        async with self._temporary_server(staging, staging.data) as socket:
            load = (str(settings.programs / "mariadb"), *client, f"--socket={socket}", "--skip-ssl")
            await self._run("sh", "-c", 'exec "$@" < "$0"', str(dump), *load)
            await self._reset_replication(staging, socket)

    async def _reset_replication(self, staging: Staging, socket: str) -> None:
        (row,) = await self._query(socket, "SELECT @@gtid_slave_pos, @@gtid_binlog_pos")
        applied, logged = row.values()
        # mariadb-backup copies no binary log, and records the position in a file.
        logged += "".join(f" {file.read_text()}" for file in staging.data.glob("*_binlog_info"))
        if self._settings.clone_command and not logged:
            raise StorageError(
                "the backup that clone_command restored has no GTID position: include the "
                "binary logs and their index, or the *_binlog_info file of mariadb-backup"
            )
        gtids = re.findall(r"(?<![^\s,])(\d+)-(\d+)-(\d+)", f"{applied} {logged}")
        newest = {gtid[0]: "-".join(gtid) for gtid in sorted(gtids, key=lambda one: int(one[2]))}
        await self._query(
            socket,
            "SET sql_log_bin = 0",
            "RESET SLAVE ALL",
            f"SET GLOBAL gtid_slave_pos = {quoted(','.join(newest.values()))}",
        )
        await self._remove(staging.data, "*_binlog_info")
        (staging.scratch / POSITION).write_text("".join(f"{gtid}\n" for gtid in newest.values()))

    async def _complete(self, staging: Staging, name: str) -> None:
        if (staging.scratch / POSITION).exists():
            # A server without binary logs reads gtid_binlog_state from this file.
            state = f"{log_base(staging.data, staging.options, 'log-bin').name}.state"
            position = (staging.scratch / POSITION).read_text()
            write_private(staging.data / state, position, self._settings)
        await super()._complete(staging, name)


class MariadbServer(Server):
    provisioner = MariadbProvisioner
    source_keyword = "Master"
