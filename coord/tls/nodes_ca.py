"""Keeps a database's certificate from passing for that of a node on the same host.

gRPC lets a client check only the host and the CA. So coord's own CA has a second certificate, the
nodes' CA: an intermediate with the same key, which is the issuer of nodes' certificates only.
Whoever connects to a node trusts it in place of its root. All other programs need only the root.
"""

from contextlib import suppress
from functools import lru_cache
from typing import Final

from coord.tls import pem
from coord.tls.der import read_fields

UNIT: Final = "coord:nodes"
"""The organizational unit in the subject of a nodes' CA. The Go SDK has it too."""


def is_nodes_ca(certificate: pem.Certificate) -> bool:
    # Raises ValueError or IndexError.
    unit, der = UNIT.encode(), certificate.der
    return unit in der and unit in read_fields(der).subject


@lru_cache(maxsize=16)
def trusted_for_nodes(ca: bytes) -> bytes:
    """`ca` without the root of each nodes' CA in it. The handshake reports a damaged file."""
    with suppress(ValueError, IndexError):
        found = pem.certificates(ca)
        if keys := {read_fields(one.der).public_key for one in found if is_nodes_ca(one)}:
            return b"".join(
                one.pem
                for one in found
                if is_nodes_ca(one) or read_fields(one.der).public_key not in keys
            )
    return ca
