"""The trial start of PostgreSQL for `coord-agent check`. See databases/checks/trial.py."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from coord.agent.databases.checks.certificates import check_pair, check_trusted
from coord.agent.databases.checks.scratch import Scratch, server_can
from coord.agent.databases.checks.trial import (
    check_listen,
    check_memory,
    check_new_directory,
    check_port,
    memory_bytes,
    untried_script,
)
from coord.agent.databases.postgres.checks import preflight_access as access
from coord.agent.databases.postgres.config.conf_syntax import is_true, to_int
from coord.agent.databases.postgres.config.configuration import AUTH_FILES, Configuration
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.provisioning.initdb import initdb_command
from coord.agent.databases.postgres.provisioning.temporary import DEFAULT_FILES, TemporaryServer
from coord.agent.databases.postgres.server.local import load_control
from coord.agent.drivers.findings import Finding

BLOCK_BYTES: Final = 8192
SMALL: Final = {
    "shared_buffers": "16MB",
    "wal_buffers": "1MB",
    "huge_pages": "off",
    "fsync": "off",
}
CAPS: Final = {
    "max_connections": 500,
    "max_prepared_transactions": 100,
    "max_locks_per_transaction": 512,
}
"""With SMALL, these bound the trial's memory."""
NO_WORKERS: Final = {"max_worker_processes": "0", "max_logical_replication_workers": "0"}
"""A library's background worker may use the ports, files or peers of the member's own server."""
OUTSIDE: Final = re.compile(
    rb"""\bCREATE\s+(TABLESPACE|SUBSCRIPTION|SERVER)\b | \b(TO|FROM)\s+PROGRAM\b
    | \bCOPY\b[^;]*?\bTO\s+E?' | \b(dblink\w*|lo_export|pg_file_\w+)\s*\(
    | \b(\w*add_\w*node|create_subscription)\s*\(
    | \\(!|(o|out|w|write|g|gx|lo_export)[ \t]+\S) | \\\w[^\n]*` | \\copy\b.*\bto\s+(?!p?stdout)
    | \\c(onnect)?[ \t]+(\S*(=|://) | \S+[ \t]+\S+[ \t]+[^\s-] | \S.*host)""",
    re.IGNORECASE | re.VERBOSE,
)
"""Statements and psql commands that reach other directories, programs or servers."""


async def trial(settings: Postgres, scratch: Scratch) -> list[Finding]:
    configured, new = Configuration(settings).configured(), load_control(settings.data) is None
    findings = [*check_listen(settings, settings.listen, needs_all=False)]
    if new:
        findings += (*check_new_directory(settings), *check_port(settings))
        findings += access.check_server_tls(settings, configured)
        findings += access.check_hba(settings, configured, ()) if settings.access else ()
    if any(finding.fatal for finding in findings):
        return findings
    findings += _check_certificates(settings, configured)

    data, password = scratch.path / "data", scratch.write("password", f"{settings.password}\n")
    creates = new and not settings.bootstrap_command
    if creates:
        initdb = initdb_command(settings, data, password)
    else:  # With small segments, every min_wal_size that suits the real data is valid.
        initdb = (str(settings.program("initdb")), "-D", str(data), "-U", settings.role, "-N")
        initdb += ("--pwfile", str(password), "-A", "scram-sha-256", "--wal-segsize=1")
        initdb += ("--no-locale", "-E", "UTF8")
    await scratch.run(initdb, "initdb fails")
    server = TemporaryServer(settings, scratch, data)
    findings += await _check_resources(settings, server, configured)

    small = SMALL | {
        name: str(cap) for name, cap in CAPS.items() if to_int(configured.get(name, "0")) > cap
    }
    if not (creates and settings.first_sql):  # An extension that it creates may need its workers.
        small |= NO_WORKERS
    if files := _authentication_files(settings, scratch, configured, new=new):
        async with server.running(**small, **files):
            pass  # They may admit nobody through the trial's socket.
    async with server.running(**small):
        await server.check_login("the agent cannot log in")
        if library := configured.get("archive_library"):  # Only a running archiver would load it.
            load = "LOAD '{}'".format(library.replace("'", "''"))
            await server.psql("archive_library cannot be loaded", "-c", load)
        if creates and settings.first_sql:
            untried = untried_script(settings.first_sql, OUTSIDE)
            findings += untried
            if not untried:
                await server.run_first_sql(settings.first_sql)
    return findings


def _authentication_files(
    settings: Postgres, scratch: Scratch, configured: Mapping[str, str], *, new: bool
) -> dict[str, str]:
    """The member's own pg_hba.conf and pg_ident.conf, as parameters."""
    files = {}
    for parameter, name in AUTH_FILES.items():
        if not new:
            files[parameter] = Configuration(settings).auth_file(parameter, configured)
        elif parameter in configured or (settings.data / name).exists():
            files[parameter] = settings.data / configured.get(parameter, name)
    if settings.access:
        files["hba_file"] = scratch.write("access", "\n".join((*settings.access, "")))
    return {parameter: str(file.absolute()) for parameter, file in files.items()}


async def _check_resources(
    settings: Postgres, server: TemporaryServer, configured: Mapping[str, str]
) -> list[Finding]:
    """What the temporary server does without."""
    size = int(await server.show("shared_buffers")) * BLOCK_BYTES
    findings = list(check_memory("shared_buffers", size))
    if is_true(configured.get("huge_pages", "")) and size > memory_bytes("Hugetlb"):
        findings.append(
            Finding("huge_pages is on, but too few are reserved: raise vm.nr_hugepages")
        )
    sockets = (await server.show("unix_socket_directories")).split(",")
    directories = [("unix_socket_directories", one.strip(' "')) for one in sockets]
    if is_true(configured.get("logging_collector", "")):
        logs = Path(configured.get("log_directory", ""))
        exists = server_can(settings, "-e", logs)  # The server creates only the last part.
        directories.append(("log_directory", str(logs if exists else logs.parent)))
    return findings + [
        Finding(f"{name}: {path} must exist and be writable for the server's user")
        for name, path in directories
        if path.startswith("/") and not server_can(settings, "-w", Path(path))
    ]


def _check_certificates(settings: Postgres, configured: Mapping[str, str]) -> Iterator[Finding]:
    """The agent's connections use TCP and TLS, which those of the trial do not."""
    tls = dict(settings.tls)
    if "sslcert" in tls:
        yield from check_pair(Path(tls["sslcert"]), Path(tls["sslkey"]))
    verifies = "sslrootcert" in tls and tls["sslmode"] != "disable"
    if verifies and is_true(configured.get("ssl", "off")):
        pair = (settings.data / configured.get(*default) for default in DEFAULT_FILES.items())
        certificate, key = pair
        host = settings.host if tls["sslmode"] == "verify-full" else ""
        ca = Path(tls["sslrootcert"])
        yield from check_trusted(certificate, key, ca, host, by_common_name=True)
