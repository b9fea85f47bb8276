"""A MySQL server. It is cloned by the clone plugin."""

import asyncio
import logging
import shutil
from pathlib import Path
from typing import Final, NoReturn

from coord.agent.databases.mysql.config.configuration import write_private
from coord.agent.databases.mysql.config.options import quoted
from coord.agent.databases.mysql.config.settings import ServerSettings
from coord.agent.databases.mysql.server.connections import error_number, rejected
from coord.agent.databases.mysql.server.local import Server
from coord.agent.databases.mysql.server.provisioning import Provisioner, Staging
from coord.agent.databases.storage.flags import Flag
from coord.errors import Unavailable
from coord.net.addresses import split_address
from coord.sqldump.login import LOST_S

log = logging.getLogger("coord.agent")

CLONE_ATTEMPTS: Final = 20
RETRY_S: Final = 1.0
WATCH_S: Final = 2.0
DONOR_ERRORS: Final = frozenset({1158, 1159, 1160, 1161, 3862})
"""The donor or the connection to it failed. A `strict` primary whose commits wait for a standby
restarts once, so that its first standby can be cloned."""
NOT_CLONED: Final = (
    "SELECT CONCAT('`', REPLACE(table_schema, '`', '``'), '`.`', REPLACE(table_name, '`', '``'), "
    "'`') AS name FROM information_schema.tables WHERE table_schema != 'mysql' AND UPPER(engine) "
    "NOT IN ('INNODB', 'MEMORY', 'FEDERATED', 'MRG_MYISAM', 'PERFORMANCE_SCHEMA')"
)
"""The tables with durable rows of their own that the clone plugin does not copy."""
OTHER_ENGINE: Final = (
    "the clone plugin would leave it empty; change its engine to InnoDB, or set clone_command"
)


class MysqlProvisioner(Provisioner):
    temporary_options = (
        *("--skip-replica-start", "--mysqlx=OFF", "--plugin-load-add=mysql_clone.so"),
        *("--plugin-load-add=auth_socket.so", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"),
    )

    @staticmethod
    def initialize_command(
        settings: ServerSettings, defaults: str, target: Path
    ) -> tuple[str, ...]:
        # The init file secures root before any server accepts connections.
        return (str(settings.server), defaults, "--initialize-insecure", f"--datadir={target}")

    async def _copy(self, staging: Staging, source: str) -> None:
        tasks = [
            asyncio.create_task(self._run_plugin(staging, source)),
            asyncio.create_task(self._watch(source)),
        ]
        try:
            await next(asyncio.as_completed(tasks))
        finally:
            for task in tasks:
                task.cancel()
            # Until then, a temporary server may write to the staging directory.
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _run_plugin(self, staging: Staging, source: str) -> None:
        """Only a running server can request a clone, so an empty one is started for it."""
        await self._refuse_other_engines(source)
        recipient = staging.scratch / "recipient"
        await self._initialize(staging, recipient)
        async with self._temporary_server(staging, recipient, "--skip-log-bin") as socket:
            for attempts_left in reversed(range(CLONE_ATTEMPTS)):
                try:
                    await self._clone_instance(staging, socket, source)
                    break
                except Unavailable as error:
                    if not attempts_left or error_number(error) not in DONOR_ERRORS:
                        raise
                    log.warning("the clone failed and is retried: %s", error.message)
                await asyncio.sleep(RETRY_S)
        await self._refuse_other_engines(source)  # A table may have got its first rows meanwhile.
        write_private(staging.data / Flag.BEHIND, "", self._settings)

    async def _watch(self, source: str) -> NoReturn:
        """Raise once the source cannot be reached. The plugin would try to resume for minutes. A
        slow source only delays the login."""
        now = asyncio.get_running_loop().time
        reached = now()
        while True:
            try:
                await self._query(source, timeout_s=None)
                reached = now()
            except Unavailable as error:
                if rejected(error):
                    reached = now()
                elif now() - reached >= LOST_S:
                    raise Unavailable(f"the source is lost: {error.message}") from None
            await asyncio.sleep(WATCH_S)

    async def _refuse_other_engines(self, source: str) -> None:
        for row in await self._query(source, NOT_CLONED):
            if await self._query(source, f"SELECT 1 FROM {row['name']} LIMIT 1"):
                raise Unavailable(f"cannot copy {row['name']}: {OTHER_ENGINE}")

    async def _clone_instance(self, staging: Staging, socket: str, source: str) -> None:
        settings = self._settings
        host, port = split_address(source)
        files = (("ca", settings.tls_ca), ("cert", settings.tls_cert), ("key", settings.tls_key))
        # The target must not exist. It holds at most what an earlier attempt copied.
        await self._directory.in_thread(lambda: shutil.rmtree(staging.data, ignore_errors=True))
        await self._query(
            socket,
            f"SET GLOBAL clone_valid_donor_list = {quoted(f'{host}:{port}')}",
            *(f"SET GLOBAL clone_ssl_{name} = {quoted(str(file))}" for name, file in files if file),
            f"CLONE INSTANCE FROM {quoted(settings.role)}@{quoted(host)}:{port} "
            f"IDENTIFIED BY {quoted(self._password(source))} "
            f"DATA DIRECTORY = {quoted(str(staging.data))}"
            + (" REQUIRE SSL" if settings.tls else ""),
            timeout_s=None,
        )

    async def _reset_replication(self, staging: Staging, socket: str) -> None:
        # The shutdown that follows saves the GTIDs of the binary log in mysql.gtid_executed.
        await self._query(socket, "RESET REPLICA ALL")
        write_private(staging.data / Flag.BEHIND, "", self._settings)


class MysqlServer(Server):
    provisioner = MysqlProvisioner
    source_keyword = "Source"
