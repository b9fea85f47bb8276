"""Finds the secrets in the users file that the primary no longer accepts.

Pooled connections hide such a secret until PgBouncer has to log in again, as after a failover.
"""

import asyncio
import hashlib
import os
import re
import ssl
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Final

import psycopg
from psycopg.conninfo import make_conninfo

from coord.core.warnings import RouterCode, StatusWarning
from coord.net.addresses import split_address
from coord.router.pgbouncer_console import PROTOCOL_3, Row
from coord.router.pgbouncer_users import SCRAM_SECRET, Users
from coord.system.file_calls import in_serial_thread
from coord.system.timeouts import scaled

TIMEOUT_S: Final = 5
PAUSE_S: Final = 0.5
"""After each user, because every check costs the server a process."""
UNUSED_ROUNDS: Final = 60
"""How rarely a user without callers is tried again after a refusal, which the server logs."""
NAMES_SHOWN: Final = 3

_MD5_SECRET: Final = re.compile(rb"md5[0-9a-f]{32}")
_SSL_REQUEST: Final = (80877103).to_bytes(4)
_MESSAGE_BYTES_MAX: Final = 8192
_OK, _MD5, _SASL, _SASL_CONTINUE = (b"R" + code.to_bytes(4) for code in (0, 5, 10, 11))
_INVALID_PASSWORD: Final = b"\0C28P01\0"


class Secrets:
    def __init__(self) -> None:
        self._users: Users = {}
        self._stale: set[bytes] = set()
        self._without_key: set[bytes] = set()
        """To log in with a SCRAM secret, PgBouncer needs a key from a caller's login with it."""
        self._with_key: set[bytes] = set()
        """It goes on using that key if a plain password replaces the secret."""
        self._refused: set[bytes] = set()
        self._rounds = 0

    def use(self, users: Users) -> None:
        """Call it with the users that PgBouncer has."""
        changed = {name for name, _ in self._users.items() - users.items()}
        self._stale -= changed
        self._without_key |= {n for n in changed if SCRAM_SECRET.fullmatch(users.get(n, b""))}
        self._users = users

    def caller_logs_in(self, name: str) -> None:
        if SCRAM_SECRET.fullmatch(self._users.get(name.encode(), b"")):
            self._with_key.add(name.encode())
        self._without_key.discard(name.encode())

    def warnings(self) -> Iterator[StatusWarning]:
        keyed = self._with_key & self._users.keys()
        if self._stale:
            yield RouterCode.POOL_SECRET_STALE(
                f"the secret of {_list(self._stale)} in the users file is stale, so logins to the "
                "primary fail at the latest after a failover: copy it from the primary again"
            )
        if self._without_key:
            yield RouterCode.POOL_SECRET_NEEDS_LOGIN(
                f"PgBouncer cannot use the new secret of {_list(self._without_key)} yet: log in "
                "through this router once as that user"
            )
        if plain := {name for name in keyed if not SCRAM_SECRET.fullmatch(self._users[name])}:
            summary = f"PgBouncer still uses the former SCRAM secret of {_list(plain)}"
            yield RouterCode.POOL_SECRET_NEEDS_RESTART(summary, ": restart the router")

    async def check(self, address: str, tls: Mapping[str, str], pools: list[Row]) -> None:
        """Checks each user once. `tls` has libpq's parameters, and `pools` is from SHOW POOLS."""
        self._without_key &= {p["user"].encode() for p in pools if p["cl_active"] + p["cl_waiting"]}
        # The server's access rules may admit a user to only one database.
        databases = {
            pool["user"].encode(): pool["database"].encode()
            for pool in pools
            if pool["sv_active"] + pool["sv_idle"] + pool["sv_used"] + pool["sv_tested"]
        }
        self._rounds += 1
        if self._rounds % UNUSED_ROUNDS == 0:
            self._refused.clear()
        for name, secret in self._users.items():
            if not secret or (name in self._refused and name not in databases):
                continue
            accepted = await accepts(address, tls, databases.get(name, b"postgres"), name, secret)
            if accepted is None:
                self._refused.add(name)
            elif accepted:
                self._stale.discard(name)
            elif self._users.get(name) == secret:
                self._stale.add(name)
            await asyncio.sleep(PAUSE_S)


def _list(names: set[bytes]) -> str:
    shown = b", ".join(sorted(names)[:NAMES_SHOWN]).decode(errors="replace")
    return f"{shown} and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else shown


async def accepts(
    address: str, tls: Mapping[str, str], database: bytes, name: bytes, secret: bytes
) -> bool | None:
    """None: the server did not say, for example because it is down or has no rule for the user."""
    hashed = SCRAM_SECRET.fullmatch(secret) or _MD5_SECRET.fullmatch(secret)
    try:
        async with asyncio.timeout(scaled(TIMEOUT_S)):
            return await (_compare if hashed else _log_in)(address, tls, database, name, secret)
    except (OSError, EOFError, ValueError):
        return None


async def _log_in(
    address: str, tls: Mapping[str, str], database: bytes, name: bytes, password: bytes
) -> bool | None:
    host, port = split_address(address)
    login = {"dbname": database.decode(), "user": name.decode(), "password": password.decode()}
    try:
        target = make_conninfo(host=host, hostaddr=host, port=port, **login, **tls)
        await (await psycopg.AsyncConnection.connect(target)).close()
    except psycopg.Error as error:  # libpq does not report the error's code.
        return False if "authentication failed" in str(error) else None
    return True


async def _compare(
    address: str, tls: Mapping[str, str], database: bytes, name: bytes, secret: bytes
) -> bool | None:
    """No client library logs in with a stored secret, and with one for SCRAM nobody can. But the
    server begins by naming its salt, which is new each time that a password is set."""
    reader, writer = await asyncio.open_connection(*split_address(address))

    async def ask(kind: bytes, body: bytes) -> bytes:
        """The answer's type, followed by its body."""
        writer.write(kind + (4 + len(body)).to_bytes(4) + body)
        head = await reader.readexactly(5)
        size = min(int.from_bytes(head[1:]) - 4, _MESSAGE_BYTES_MAX)
        return head[:1] + await reader.readexactly(size)

    with closing(writer):
        if tls["sslmode"] != "disable":
            writer.write((8).to_bytes(4) + _SSL_REQUEST)
            if await reader.readexactly(1) == b"S":
                await writer.start_tls(await in_serial_thread(_tls_context, tls))
            elif tls["sslmode"] not in ("allow", "prefer"):
                return None
        answer = await ask(b"", PROTOCOL_3 + b"user\0%s\0database\0%s\0\0" % (name, database))
        scram = SCRAM_SECRET.fullmatch(secret)
        if answer.startswith(_SASL) and scram:
            first = b"n,,n=,r=" + os.urandom(12).hex().encode()
            answer = await ask(b"p", b"SCRAM-SHA-256\0" + len(first).to_bytes(4) + first)
            if answer.startswith(_SASL_CONTINUE):
                return answer.endswith(b",s=%s,i=%s" % (scram["salt"], scram["iterations"]))
        elif answer.startswith(_MD5) and not scram:
            digest = hashlib.md5(secret[3:] + answer.removeprefix(_MD5)).hexdigest()
            answer = await ask(b"p", b"md5%s\0" % digest.encode())
        if answer == _OK:
            writer.write(b"X" + (4).to_bytes(4))  # Otherwise the server logs a lost connection.
            while await reader.read(_MESSAGE_BYTES_MAX):
                pass
            return True
        return False if answer.startswith((_SASL, _MD5)) or _INVALID_PASSWORD in answer else None


def _tls_context(tls: Mapping[str, str]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    if tls["sslmode"] != "verify-ca":
        context.verify_mode = ssl.CERT_NONE
    elif "sslrootcert" in tls:
        context.load_verify_locations(tls["sslrootcert"])
    else:
        context.load_default_certs()
    if "sslcert" in tls:
        context.load_cert_chain(tls["sslcert"], tls.get("sslkey"), password="")
    return context
