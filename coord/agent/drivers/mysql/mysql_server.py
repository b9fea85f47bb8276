"""A MySQL server. It is cloned by the clone plugin."""

from pathlib import Path
from typing import Final

from coord.agent.drivers.mysql.configuration import write_private
from coord.agent.drivers.mysql.connections import split_address
from coord.agent.drivers.mysql.options import quoted
from coord.agent.drivers.mysql.provisioning import FIRST, Provisioner, Staging
from coord.agent.drivers.mysql.semisync_server import Server

BEHIND: Final = "coord.behind"
"""Marks a member that was not the last primary."""
CLOSED: Final = "coord.closed"
"""Marks a primary that accepts no writes until it has a standby."""


class MysqlProvisioner(Provisioner):
    temporary_options = (
        *("--skip-replica-start", "--mysqlx=OFF", "--plugin-load-add=mysql_clone.so"),
        *("--plugin-load-add=auth_socket.so", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"),
    )

    async def _initialize(self, staging: Staging, target: Path) -> None:
        # The init file secures root before any server accepts connections.
        server = (str(self._settings.server), staging.defaults_file)
        await self._run(*server, "--initialize-insecure", f"--datadir={target}")

    async def _copy(self, staging: Staging, source: str) -> None:
        """Only a running server can request a clone, so an empty one is started for it."""
        settings, recipient = self._settings, staging.scratch / "recipient"
        host, port = split_address(source)
        await self._initialize(staging, recipient)
        async with self._temporary_server(staging, recipient, "--skip-log-bin") as socket:
            staging.data.rmdir()
            await self._query(
                socket,
                f"SET GLOBAL clone_valid_donor_list = {quoted(f'{host}:{port}')}",
                *(
                    [f"SET GLOBAL clone_ssl_ca = {quoted(str(ca))}"]
                    if (ca := settings.tls_ca)
                    else []
                ),
                f"CLONE INSTANCE FROM {quoted(settings.role)}@{quoted(host)}:{port} "
                f"IDENTIFIED BY {quoted(settings.password)} "
                f"DATA DIRECTORY = {quoted(str(staging.data))}"
                + (" REQUIRE SSL" if settings.tls else ""),
                timeout_s=None,
            )

    async def _reset_replication(self, staging: Staging, socket: str) -> None:
        # The shutdown that follows saves the GTIDs of the binary log in mysql.gtid_executed.
        await self._query(socket, "RESET REPLICA ALL")

    async def _complete(self, staging: Staging, name: str) -> None:
        if not (staging.data / FIRST).exists():
            write_private(staging.data / BEHIND, "", self._settings)
        await super()._complete(staging, name)


class MysqlServer(Server):
    provisioner = MysqlProvisioner
    source_keyword = "Source"
