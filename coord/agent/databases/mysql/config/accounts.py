"""The accounts that the agent maintains. Each server gets them locally, not by replication."""

import hashlib
from typing import Final

from coord.agent.databases.mysql.config.options import quoted
from coord.agent.databases.mysql.config.settings import Mysql, ServerSettings
from coord.sqldump.login import OWN_SETTINGS

SESSION: Final = ("SET sql_log_bin = 0", "SET NAMES utf8mb4", *OWN_SETTINGS)
UNLIMITED: Final = 999_999
"""A limit of connections that is never reached. With 0, the server's own would apply."""
NO_PASSWORD: Final = (
    "authentication_string = '' AND "
    "plugin IN ('', 'mysql_native_password', 'caching_sha2_password', 'sha256_password')"
)
"""A condition on mysql.user."""
MARIADB_NO_PASSWORD: Final = (
    "IFNULL(JSON_VALUE(priv, '$.authentication_string'), '') = '' AND "
    "IFNULL(JSON_VALUE(priv, '$.plugin'), '') IN ('', 'mysql_native_password')"
)
"""The same on mysql.global_priv."""


def replication_credentials(settings: ServerSettings) -> tuple[str, str]:
    """The agent's own, unless the server cannot store that password for a replication source.
    Then there is a second account, with a password that every member derives from the first."""
    limit = 32 if isinstance(settings, Mysql) else 96
    if len(settings.password) <= limit and settings.password.isascii():
        return settings.role, settings.password
    return _replication_user(settings), _derive(settings.password)


def _replication_user(settings: ServerSettings) -> str:
    return f"{settings.role[:24]}.replica"


def _derive(password: str) -> str:
    digest = hashlib.sha256(b"coord replication\0" + password.encode()).hexdigest()
    return f"{digest[:28]}-aA1"  # The suffix satisfies password validation plugins.


def account_statements(settings: ServerSettings) -> list[str]:
    """Idempotent statements, one line each."""
    statements = [*SESSION]
    # The socket has no TLS, so it needs an account that requires no certificate.
    for host in ("localhost", "%") if settings.tls_cert else ("%",):
        statements += _create(settings, settings.role, settings.password, host)
        statements.append(f"GRANT ALL ON *.* TO {quoted(settings.role)}@'{host}' WITH GRANT OPTION")
    user, password = replication_credentials(settings)
    if user == settings.role:
        statements.append(f"DROP USER IF EXISTS {quoted(_replication_user(settings))}@'%'")
    else:
        statements += _create(settings, user, password)
        # It exempts the account from the application's init-connect.
        admin = "CONNECTION_ADMIN" if isinstance(settings, Mysql) else "CONNECTION ADMIN"
        statements.append(f"GRANT REPLICATION SLAVE, {admin} ON *.* TO {quoted(user)}@'%'")

    # Installers leave root and anonymous accounts without a password. An anonymous account also
    # takes precedence over the agent's for local connections.
    if not isinstance(settings, Mysql):
        # ALTER USER fails for root@HOSTNAME, which skip-name-resolve keeps from being loaded.
        return [
            *statements,
            "UPDATE mysql.global_priv SET priv = JSON_SET(priv, '$.plugin', 'unix_socket') "
            f"WHERE user = 'root' AND {MARIADB_NO_PASSWORD}",
            f"DELETE FROM mysql.global_priv WHERE user = '' AND {MARIADB_NO_PASSWORD}",
            "FLUSH PRIVILEGES",
        ]
    socket_only = (
        "IF(EXISTS(SELECT 1 FROM information_schema.plugins WHERE plugin_name = 'auth_socket'),"
        " ' IDENTIFIED WITH auth_socket', ' IDENTIFIED BY RANDOM PASSWORD')"
    )
    statements += _for_passwordless("root", "ALTER USER", socket_only)
    return statements + _for_passwordless("", "DROP USER", "''")


def _create(settings: ServerSettings, user: str, password: str, host: str = "%") -> list[str]:
    account = f"{quoted(user)}@'{host}' IDENTIFIED BY {quoted(password)}"
    if settings.tls_cert and host == "%":
        account += " REQUIRE X509" if settings.require_client_cert else " REQUIRE NONE"
    account += f" WITH MAX_USER_CONNECTIONS {UNLIMITED} ACCOUNT UNLOCK PASSWORD EXPIRE NEVER"
    if isinstance(settings, Mysql):
        account += " PASSWORD HISTORY 0 PASSWORD REUSE INTERVAL 0 DAY"
    return [f"CREATE USER IF NOT EXISTS {account}", f"ALTER USER {account}"]


def _for_passwordless(user: str, verb: str, suffix: str) -> list[str]:
    accounts = f"GROUP_CONCAT(QUOTE(user), '@', QUOTE(host), {suffix})"
    return [
        f"SET @coord = (SELECT IFNULL(CONCAT('{verb} ', {accounts}), 'DO 0') "
        f"FROM mysql.user WHERE user = '{user}' AND {NO_PASSWORD})",
        "PREPARE coord FROM @coord",
        "EXECUTE coord",
    ]
