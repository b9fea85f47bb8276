"""Reads a few fields of a certificate that OpenSSL has already parsed.

The ssl module does not tell them, and `cryptography` would add 15 MB to every member and agent.
"""

from collections.abc import Iterator
from typing import NamedTuple


class Fields(NamedTuple):
    """DER contents of TBSCertificate's fields; see RFC 5280, section 4.1."""

    issuer: bytes
    validity: bytes
    subject: bytes
    public_key: bytes


def read_fields(der: bytes) -> Fields:
    # Raises ValueError or IndexError.
    (certificate,) = values(der)
    signed = next(values(certificate), b"")
    has_version = signed[0] == 0xA0
    _serial, _algorithm, issuer, validity, subject, key, *_ = list(values(signed))[has_version:]
    return Fields(issuer, validity, subject, key)


def values(der: bytes) -> Iterator[bytes]:
    """The contents of consecutive DER values."""
    while der:
        start, length = 2, der[1]
        if length & 0x80:
            start += length & 0x7F
            length = int.from_bytes(der[2:start], "big")
        yield der[start : start + length]
        der = der[start + length :]
