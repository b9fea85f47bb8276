"""Finds out for `coord-agent check` whether members will accept a database server's certificate."""

import ssl
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.agent.drivers.findings import Finding

ROUND_TRIPS: Final = 4


class _EncryptedKey(Exception):
    pass


def _no_passphrase() -> str:
    raise _EncryptedKey


def check_pair(certificate: Path, key: Path) -> Iterator[Finding]:
    try:
        with suppress(_EncryptedKey):
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(
                certificate, key, _no_passphrase
            )
    except OSError as error:
        yield Finding(f"{certificate} and {key} are not a PEM certificate and its key: {error}")


def check_trusted(
    certificate: Path, key: Path, ca: Path, host: str, *, by_common_name: bool = False
) -> Iterator[Finding]:
    """`host`: the name that the certificate must have, if any. `by_common_name`: the client also
    accepts an IP address there, as libpq does."""
    try:
        with suppress(_EncryptedKey):
            subject = _handshake(certificate, key, ca, "")
            if host and not (by_common_name and ("commonName", host) in subject):
                _handshake(certificate, key, ca, host)
    except OSError as error:
        cause = getattr(error, "verify_message", error)
        yield Finding(
            f"members that trust {ca} would reject the certificate {certificate}: {cause}"
        )


def _handshake(certificate: Path, key: Path, ca: Path, host: str) -> list[object]:
    """Connects a client and a server in memory. Returns the fields of the certificate's subject."""
    offering = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    offering.load_cert_chain(certificate, key, _no_passphrase)
    verifying = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verifying.load_verify_locations(ca)
    verifying.check_hostname = bool(host)
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = verifying.wrap_bio(down, up, server_hostname=host or None)
    server = offering.wrap_bio(up, down, server_side=True)
    for end in (client, server) * ROUND_TRIPS:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return [field for part in (client.getpeercert() or {}).get("subject", ()) for field in part]
