"""Which CAs a certificate depends on. OpenSSL decides whether a certificate is valid, but the ssl
module does not tell through which CAs."""

import warnings
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from coord.tls import pem

CHAIN_MAX: Final = 10
"""Further certificates that a client presents are ignored."""
REMOVED_MAX: Final = 256
CACHED_CLIENTS_MAX: Final = 4096

# Public CA bundles have roots with serial number 0.
warnings.filterwarnings("ignore", message="Parsed a serial number which wasn't positive")


def parse(data: bytes) -> list[x509.Certificate]:
    """Omits certificates that only OpenSSL can parse. Raises PemError."""
    parsed = []
    for certificate in pem.certificates(data):
        with suppress(ValueError, x509.InvalidVersion):
            parsed.append(x509.load_der_x509_certificate(certificate.der))
    return parsed


def is_signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def longest_lived_path(
    chain: Sequence[x509.Certificate], authorities: Sequence[x509.Certificate]
) -> list[x509.Certificate]:
    """Of the paths from `chain[0]` to one of `authorities`, the one whose CAs expire last. Empty if
    there is none."""

    def extend(path: list[x509.Certificate]) -> Iterator[list[x509.Certificate]]:
        last = path[-1]
        trusted = last in authorities
        candidates = authorities if trusted else [*authorities, *chain[1:]]
        issuers = [ca for ca in candidates if ca not in path and is_signed_by(last, ca)]
        if trusted and (not issuers or is_signed_by(last, last)):
            yield path
            return
        for issuer in issuers:
            yield from extend([*path, issuer])

    return max(
        extend([chain[0]]),
        key=lambda path: sorted(certificate.not_valid_after_utc for certificate in path),
        default=[],
    )


class RemovedAuthorities:
    """The CAs that a node has stopped trusting since it started.

    TLS verifies a certificate once, and gRPC cannot close a connection that was accepted earlier.
    So calls are compared with these CAs.
    """

    def __init__(self, before: bytes, after: bytes, earlier: "RemovedAuthorities | None") -> None:
        """`before` and `after` are the contents of the CA file."""
        self._trusted = parse(after)
        dropped = [ca for ca in parse(before) if not self._is_trusted(ca)]
        still_removed = (
            [ca for ca in earlier._removed if not self._is_trusted(ca)] if earlier else []
        )
        self.grew = bool(dropped)
        self._removed: list[x509.Certificate] = [*dropped, *still_removed][:REMOVED_MAX]
        self.issued = lru_cache(CACHED_CLIENTS_MAX)(self._issued)

    def __bool__(self) -> bool:
        return bool(self._removed)

    def _is_trusted(self, authority: x509.Certificate) -> bool:
        """A CA that was reissued with the same key is still the same CA."""
        return authority in self._trusted or any(
            ca.subject == authority.subject and ca.public_key() == authority.public_key()
            for ca in self._trusted
        )

    def _issued(self, presented: bytes) -> bool:
        """Whether a client's chain (PEM, its own certificate first) depends on a removed CA."""
        try:
            chain = x509.load_pem_x509_certificates(presented)[:CHAIN_MAX]
        except (ValueError, x509.InvalidVersion):
            return False
        return not _leads_to(chain, self._trusted) and _leads_to(chain, self._removed)


def _leads_to(chain: Sequence[x509.Certificate], authorities: Collection[x509.Certificate]) -> bool:
    reached = [chain[0]]
    for certificate in reached:
        if any(certificate == ca or is_signed_by(certificate, ca) for ca in authorities):
            return True
        reached += [ca for ca in chain if ca not in reached and is_signed_by(certificate, ca)]
    return False
