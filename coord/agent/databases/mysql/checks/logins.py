"""Finds the accounts that a router would open to its callers, and lets routers send PROXY headers.

MariaDB believes every PROXY header on a connection from `proxy_protocol_networks`, also one that a
caller sends after the router's. So the agent sets that only while every account needs a secret.
"""

import asyncio
import json
import logging
import re
from base64 import b64decode
from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache
from hashlib import pbkdf2_hmac
from typing import Final, NamedTuple

from coord.agent.databases.checks.logins import EVERYWHERE, Hosts, login_rules, network
from coord.agent.databases.mysql.config.accounts import NO_PASSWORD
from coord.agent.databases.mysql.config.configuration import NEVER_BLOCK
from coord.agent.databases.mysql.config.options import Options, is_on, quoted
from coord.agent.databases.mysql.config.settings import PROXY_NETWORKS, Mysql
from coord.agent.databases.mysql.server.connections import Row
from coord.agent.databases.mysql.server.local import Server
from coord.api.v1.types_pb2 import AddressRule, LoginRules
from coord.core.warnings import DatabaseCode, StatusWarning
from coord.net.addresses import parse_ip

log = logging.getLogger("coord.agent")

TIMEOUT_S: Final = 5
MYSQL_ACCOUNTS: Final = f"""
SELECT user AS user, host AS host,
    account_locked = 'N' AND plugin NOT IN ('auth_socket', 'mysql_no_login') AS usable,
    {NO_PASSWORD} AND ssl_type != 'X509' AND x509_issuer = '' AND x509_subject = ''
    AND JSON_EXTRACT(user_attributes, '$.multi_factor_authentication') IS NULL AS no_secret
FROM mysql.user"""
MARIADB_ACCOUNTS: Final = "SELECT user AS user, host AS host, priv AS priv FROM mysql.global_priv"
PASSWORD_PLUGINS: Final = ("", "mysql_native_password", "mysql_old_password", "ed25519", "parsec")
EMPTY_PASSWORDS: Final = ("", "4LH+dBF+G5W2CKTyId8xR3SyDqZoQjUNUVNxx8aWbG4")
"""The second is how ed25519 stores it."""
REQUIRE_X509: Final = 2
SUSPENDED: Final = DatabaseCode.PROXY_HEADERS_SUSPENDED(
    "routers cannot pass on callers' addresses while an account has no password",
    "; set one, or lock the account that the agent's log names",
)


class Account(NamedTuple):
    user: str
    host: str
    usable: bool
    """It can log in over TCP."""
    no_secret: bool

    @property
    def is_pattern(self) -> bool:
        return not self.host or "%" in self.host or "_" in self.host


class LoginReader:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._hosts = Hosts()
        self._open: list[Account] = []
        """The accounts that could log in over TCP without a secret at the last `read`. While there
        are any, the server accepts no PROXY headers from `routers`."""

    def warnings(self) -> tuple[StatusWarning, ...]:
        return (SUSPENDED,) if self._open and self._server.settings.routers else ()

    async def read(self, running: Options) -> LoginRules:
        """`running` has the server's variables. Raises Unavailable."""
        accounts = await read_accounts(self._server, self._query)
        usable = [one for one in accounts if one.usable]
        without_secret = [one for one in usable if one.no_secret]
        if without_secret and without_secret != self._open:
            listed = ", ".join(f"{one.user!r}@{one.host!r}" for one in without_secret[:20])
            log.info("accounts without a password: %s", listed)
        self._open = without_secret

        resolves, routers = not is_on(running["skip-name-resolve"]), self._server.settings.routers
        names = {one.host for one in without_secret if resolves and not one.is_pattern}
        found = await self._hosts.look_up(names | set(routers))
        networks = running.get(PROXY_NETWORKS, "")
        wanted = "" if without_secret else ",".join(net for one in routers for net in found[one])
        if routers and networks != wanted:
            statement = f"SET GLOBAL proxy_protocol_networks = {quoted(wanted)}"
            await self._server.query_each(statement, timeout_s=TIMEOUT_S)
            networks = wanted

        rules = [
            AddressRule(
                origin="an account that its agent's log names",
                hosts=_hosts(one, found, resolves=resolves),
                # The server prefers the user's account for one address to a pattern.
                except_hosts=[
                    network(other.host)
                    for other in accounts
                    if one.is_pattern and other.user == one.user and parse_ip(other.host)
                ],
            )
            for one in without_secret
        ]
        unlimited = {one.user for one in usable if one.host in ("", "%")}
        rules += [
            AddressRule(hosts=_hosts(one, found, resolves=resolves), needs_secret=True)
            for one in usable
            if not (one.no_secret or one.is_pattern or "/" in one.host or one.user in unlimited)
        ]
        counts = resolves and running["host-cache-size"] != "0"
        blocks = counts and int(running["max-connect-errors"]) < NEVER_BLOCK
        return login_rules(rules, proxy_networks=networks, blocks_hosts=blocks)

    async def _query(self, query: str) -> list[Row]:
        return (await self._server.query_each(query, timeout_s=TIMEOUT_S))[0]


async def read_accounts(
    server: Server, query: Callable[[str], Awaitable[list[Row]]]
) -> list[Account]:
    if isinstance(server.settings, Mysql):
        return [Account(**row) for row in await query(MYSQL_ACCOUNTS)]
    rows = await query(MARIADB_ACCOUNTS)
    return await asyncio.to_thread(lambda: [_mariadb_account(row) for row in rows])


def _mariadb_account(row: Row) -> Account:
    priv = json.loads(row["priv"], strict=False)
    # Any one of the methods is enough. An empty one stands for the account's own.
    methods = [
        (method.get("plugin", ""), method.get("authentication_string", ""))
        for method in (one or priv for one in priv.get("auth_or") or [{}])
    ]
    usable = any(plugin != "unix_socket" and secret != "invalid" for plugin, secret in methods)
    empty = any(one in PASSWORD_PLUGINS and _is_empty(secret) for one, secret in methods)
    certificate = (
        priv.get("ssl_type") == REQUIRE_X509 or priv.get("x509_issuer") or priv.get("x509_subject")
    )
    locked = priv.get("account_locked") or priv.get("is_role")
    return Account(row["user"], row["host"], usable and not locked, empty and not certificate)


@lru_cache(maxsize=65536)
def _is_empty(stored: str) -> bool:
    """PARSEC stores a cost, a salt, and the public key that it derives from the password."""
    if not (parsec := re.fullmatch(r"P(\d):([A-Za-z0-9+/]{24}):([A-Za-z0-9+/]{43})", stored)):
        return stored in EMPTY_PASSWORDS
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    seed = pbkdf2_hmac("sha512", b"", b64decode(parsec[2]), 1024 << int(parsec[1]), 32)
    key = Ed25519PrivateKey.from_private_bytes(seed).public_key()
    return key.public_bytes_raw() == b64decode(f"{parsec[3]}=")


def _hosts(account: Account, found: Mapping[str, list[str]], *, resolves: bool) -> list[str]:
    host = account.host
    if literal := network(host):
        return [literal]
    if not resolves and not re.fullmatch(r"[\d.%_]*|[\da-f%_]*(:.*)?", host):
        return []
    if host == "localhost":
        return ["127.0.0.1/32", "::1/128"]
    pattern = host.replace("\\", "").replace("%", "*").replace("_", "?")
    return found.get(host) or [pattern or EVERYWHERE]
