"""The trial start of MariaDB or MySQL for `coord-agent check`. See databases/checks/trial.py."""

import re
from collections.abc import Iterator
from typing import Final

from coord.agent.databases.checks.certificates import check_pair, check_trusted
from coord.agent.databases.checks.scratch import Scratch
from coord.agent.databases.checks.trial import (
    check_listen,
    check_memory,
    check_new_directory,
    untried_script,
)
from coord.agent.databases.mysql.config.configuration import Configuration
from coord.agent.databases.mysql.config.options import Options, canonical, option_lines, sql_value
from coord.agent.databases.mysql.config.settings import Mysql, ServerSettings
from coord.agent.databases.mysql.server.mariadb_server import MariadbProvisioner
from coord.agent.databases.mysql.server.mysql_server import MysqlProvisioner
from coord.agent.databases.mysql.server.temporary import TemporaryServer
from coord.agent.drivers.findings import Finding, warning

LARGE: Final = re.compile(
    r"innodb-(buffer-pool-.*|dedicated-server|log-(file|buffer)-size|redo-log-capacity"
    r"|(temp-)?data-file-path|numa-interleave)|(key-buffer|query-cache|aria-pagecache-buffer)-size"
    r"|large-pages|max-connections|table-(open|definition)-cache|performance-schema-.*size"
)
"""Options that decide how much memory and disk space the server takes at its start."""
SMALL: Final = ("innodb-buffer-pool-size=32M", "innodb-flush-log-at-trx-commit=0")
FORMAT: Final = (
    *("innodb-page-size", "aria-block-size", "lower-case-table-names"),
    *("basedir", "lc-messages-dir"),
)
"""Options that creating the database needs too."""
NEEDS_DATA: Final = re.compile(r".*encrypt.*|.*-storage-engine|mandatory-roles")
"""Options that can depend on keys, plugins or accounts in an existing database."""
OUTSIDE: Final = re.compile(
    rb"""\bINTO\s+(OUT|DUMP)FILE\b | \b(DATA|INDEX)\s+DIRECTORY\b | \bADD\s+DATAFILE\b
    | \bSTART\s+(ALL\s+)?(SLAVE|REPLICA|GROUP_REPLICATION) | \bCLONE\s+(LOCAL|INSTANCE)\b
    | \bENGINE\s*=?\s*(FEDERATED|CONNECT|SPIDER|S3)\b | \b\w+_log_file\s*=""",
    re.IGNORECASE | re.VERBOSE,
)
"""Statements that reach other directories or servers."""


async def trial(settings: ServerSettings, scratch: Scratch) -> list[Finding]:
    configuration = Configuration(settings, member="")
    effective, new = configuration.effective(), not (settings.data / "mysql").is_dir()
    findings = [
        *check_listen(settings, effective["bind-address"], needs_all=True),
        *_check_certificates(settings, effective),
    ]
    if (size := sql_value(effective.get("innodb-buffer-pool-size", ""))).isdecimal():
        findings += check_memory("innodb-buffer-pool-size", int(size))
    if new:
        findings += check_new_directory(settings)
    if any(finding.fatal for finding in findings):
        return findings

    data, creates = scratch.path / "data", new and not settings.bootstrap_command
    server = TemporaryServer(settings, configuration, scratch, data)
    options = [option for option in server.options() if not LARGE.fullmatch(canonical(option))]
    zone = effective.get("default-time-zone", "")
    if zone[:1].isalpha() and zone.upper() != "SYSTEM":  # Even UTC needs the time zone tables.
        options = [option for option in options if canonical(option) != "default-time-zone"]
        if creates:
            message = (
                f"a new database has no time zone tables, so default-time-zone={zone} works only "
                f"in a clone: on the first primary, load the tables before you set it"
            )
            findings.append(warning(message))
    if not creates:  # Plugins that are installed in the real database define options too.
        options = [
            option if option.lstrip("-").startswith("loose") else f"loose-{option}"
            for option in options
            if not NEEDS_DATA.fullmatch(canonical(option))
        ]
    mysql = isinstance(settings, Mysql)
    small = [*SMALL, "innodb-redo-log-capacity=32M" if mysql else "innodb-log-file-size=16M"]
    shared = [*(one for one in options if canonical(one) in FORMAT), f"tmpdir={scratch.path}"]
    file = scratch.write("new.cnf", option_lines(small + shared))
    provisioner = MysqlProvisioner if mysql else MariadbProvisioner
    command = provisioner.initialize_command(settings, f"--defaults-file={file}", data)
    await scratch.run(command, "a database cannot be created")
    async with server.running(options + small, keep=False):
        findings += (Finding(f"in a trial start: {error}") for error in server.errors())
        if creates and settings.first_sql:
            untried = untried_script(settings.first_sql, OUTSIDE)
            findings += untried
            if not untried:
                await server.run_first_sql(settings.first_sql)
    return findings


def _check_certificates(settings: ServerSettings, options: Options) -> Iterator[Finding]:
    """A server with an unusable certificate may start, but no member can then connect to it."""
    if not options.get("ssl-cert"):
        return
    certificate = settings.data / options["ssl-cert"]
    key = settings.data / (options.get("ssl-key") or certificate)
    if unusable := list(check_pair(certificate, key)):
        yield from unusable
    elif settings.tls_ca:
        yield from check_trusted(certificate, key, settings.tls_ca, settings.host)
