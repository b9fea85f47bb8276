"""Certificates as other CAs issue them, for tests."""

import ipaddress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


@dataclass
class Issued:
    certificate: x509.Certificate
    private_key: object

    @property
    def pem(self):
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key(self):
        return self.key_as(serialization.PrivateFormat.PKCS8)

    def key_as(self, form, password=None):
        encryption = (
            serialization.BestAvailableEncryption(password)
            if password
            else serialization.NoEncryption()
        )
        return self.private_key.private_bytes(serialization.Encoding.PEM, form, encryption)


def authority(name, issuer=None, **options):
    return _issue(name, issuer, [(x509.BasicConstraints(True, None), True)], **options)


def load_authority(folder, *, for_nodes=False):
    return Issued(
        x509.load_pem_x509_certificates((folder / "ca.crt").read_bytes())[for_nodes],
        serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None),
    )


def leaf(issuer, name="n1", hosts=("n1", "127.0.0.1"), usages=(SERVER, CLIENT), **options):
    """With an empty `name`, the certificate has no subject."""
    names = [
        x509.IPAddress(ipaddress.ip_address(host))
        if host[0].isdigit() or ":" in host
        else x509.DNSName(host)
        for host in hosts
    ]
    extensions = [(x509.SubjectAlternativeName(names), not name)] if names else []
    if usages:
        extensions.append((x509.ExtendedKeyUsage(usages), False))
    return _issue(name, issuer, extensions, **options)


def _issue(name, issuer, extensions, *, days=(-1, 365), key=None, key_ids=True):
    """`days`: the validity period, counted from now."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    signer = issuer.private_key if issuer else key
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)] if name else [])
    start, end = (datetime.now(UTC) + timedelta(days=offset) for offset in days)
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject,
        subject,
        key.public_key(),
        x509.random_serial_number(),
        start,
        end,
    )
    if key_ids:
        extensions = [
            *extensions,
            (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
            (x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), False),
        ]
    for extension, critical in extensions:
        builder = builder.add_extension(extension, critical)
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return Issued(builder.sign(signer, digest), key)
