"""A small certificate authority, enough to get started: one folder, one authority, files in PEM.

What a certificate says about its holder:

    node     DNS name n1, and the hosts of its addresses: the other nodes and clients check them
    client   URI coord:client:NAME, and no DNS name: it can never pass for a node

An authority of your own will do as well, as long as nobody but the nodes gets certificates with
their names. `faults` tells whether one fits.
"""

import ipaddress
import os
from collections.abc import Collection, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final, Literal

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from coord.config.access import CLIENT_URI
from coord.core.ids import NAME, NAME_RULE
from coord.errors import ConfigError
from coord.system import SystemClock

AUTHORITY: Final = "ca"
"""ca.crt goes to everybody; ca.key to nobody: who has it can make himself a node."""
COMMON_NAME_MAX: Final = 64
EARLY: Final = timedelta(hours=1)
"""Certificates count from a little before they are made: clocks differ."""


def create_authority(folder: Path, *, name: str = "coord", days: int = 3650) -> Path:
    """Makes ca.crt and ca.key; returns the former. ConfigError if there is an authority already."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _subject(f"{name} authority")
    usage = _usage(signs=False, certifies=True)
    certificate = (
        _builder(subject, subject, key.public_key(), days)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
        .sign(key, hashes.SHA256())
    )
    return _write(folder, AUTHORITY, certificate, key)[0]


def issue(
    folder: Path,
    name: str,
    *,
    kind: Literal["node", "client"] = "node",
    hosts: Iterable[str] = (),
    days: int = 825,
) -> tuple[Path, Path]:
    """Makes NAME.crt and NAME.key by the folder's authority, and returns their paths.

    `hosts`: addresses or DNS names at which a node is reached. ConfigError if there is no
    authority, the name means nothing, or the files exist.
    """
    if not NAME.fullmatch(name) or name == AUTHORITY:
        raise ConfigError(f"'{name}' cannot name a certificate: {NAME_RULE}, and not '{AUTHORITY}'")
    certificate, key = _issued(folder, name, kind, hosts, days)
    return _write(folder, name, certificate, key)


def renew(folder: Path, name: str, *, days: int = 825) -> tuple[Path, Path]:
    """Replaces NAME.crt and NAME.key by new ones that say the same and last longer. Raises as
    `issue`."""
    file = folder / f"{name}.crt"
    try:
        old = x509.load_pem_x509_certificate(file.read_bytes())
    except (OSError, ValueError):
        raise ConfigError(f"there is no certificate {file} to renew") from None
    hosts = _names(old)
    certificate, key = _issued(folder, name, "node" if hosts else "client", hosts, days)
    new = _write(folder, f"{name}.new", certificate, key)
    # Whoever looks between the two finds a key that does not fit, and looks again.
    for made, suffix in zip(reversed(new), ("key", "crt"), strict=True):
        made.replace(folder / f"{name}.{suffix}")
    return file, folder / f"{name}.key"


def _issued(
    folder: Path, name: str, kind: str, hosts: Iterable[str], days: int
) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    issuer, issuer_key = _authority(folder)
    key = ec.generate_private_key(ec.SECP256R1())
    purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
    names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(CLIENT_URI + name)]
    if kind == "node":
        purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
        names = [_host(host) for host in dict.fromkeys((name, *hosts))]
    certificate = (
        _builder(_subject(name), issuer.subject, key.public_key(), days)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs=True, certifies=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()),
            critical=False,
        )
        .sign(issuer_key, hashes.SHA256())
    )
    return certificate, key


def find_problems(
    ca: bytes, cert: bytes, key: bytes, *, names: Sequence[str], now: datetime | None = None
) -> list[str]:
    """Why a node that must be known by `names` cannot use these files (their contents, PEM), in
    sentences. Empty: it can."""
    now = now or _now()
    try:
        authorities = x509.load_pem_x509_certificates(ca)
    except ValueError:
        return ["`ca` holds no certificate in PEM format"]
    try:
        chain = x509.load_pem_x509_certificates(cert)
    except ValueError:
        return ["`cert` holds no certificate in PEM format"]
    own = chain[0]
    found = _key_faults(own, key)
    for what, certificate in (("`ca`", authorities[0]), ("`cert`", own)):
        if certificate.not_valid_after_utc < now:
            found.append(f"{what} expired on {certificate.not_valid_after_utc:%Y-%m-%d}")
        elif certificate.not_valid_before_utc > now:
            found.append(f"{what} is not valid before {certificate.not_valid_before_utc:%F %T} UTC")
    if not any(_signed(chain[-1], authority) for authority in authorities):
        found.append("`cert` was not issued by `ca`")
    known = _names(own)
    missing = [name for name in dict.fromkeys(names) if not _covered(name, known)]
    if missing:
        told = ", ".join(sorted(known)) or "nobody"
        found.append(f"`cert` names {told}, but not {', '.join(missing)}")
    purposes = _purposes(own)
    if (
        purposes
        and not {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH} <= purposes
    ):
        found.append("`cert` must serve for both sides of a connection (server and client)")
    return found


def days_left(cert: bytes) -> int:
    """Until a certificate that `faults` found no fault with expires."""
    return (x509.load_pem_x509_certificate(cert).not_valid_after_utc - _now()).days


def _key_faults(own: x509.Certificate, key: bytes) -> list[str]:
    try:
        private = serialization.load_pem_private_key(key, password=None)
    except TypeError:
        return ["`key` is encrypted, but a node must start unattended"]
    except ValueError:
        return ["`key` holds no private key in PEM format"]
    return [] if private.public_key() == own.public_key() else ["`key` does not belong to `cert`"]


def _signed(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def _names(certificate: x509.Certificate) -> list[str]:
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    addresses = found.get_values_for_type(x509.IPAddress)
    return [*found.get_values_for_type(x509.DNSName), *map(str, addresses)]


def _covered(name: str, known: Collection[str]) -> bool:
    return name in known or f"*.{name.partition('.')[2]}" in known


def _purposes(certificate: x509.Certificate) -> set[x509.ObjectIdentifier]:
    try:
        found = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage)
    except x509.ExtensionNotFound:
        return set()
    return set(found.value)


def _authority(folder: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    try:
        certificate = x509.load_pem_x509_certificate((folder / f"{AUTHORITY}.crt").read_bytes())
        key = serialization.load_pem_private_key(
            (folder / f"{AUTHORITY}.key").read_bytes(), password=None
        )
    except (OSError, ValueError, TypeError) as error:
        raise ConfigError(
            f"{folder} holds no authority that can issue certificates ({error}); make one with "
            f"`coordctl certs init`"
        ) from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ConfigError(
            f"the authority in {folder} was not made by coord; issue with its own tool"
        )
    return certificate, key


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, days: int
) -> x509.CertificateBuilder:
    now = _now()
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - EARLY)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _write(
    folder: Path, name: str, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
) -> tuple[Path, Path]:
    paths = folder / f"{name}.crt", folder / f"{name}.key"
    secret = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    public = certificate.public_bytes(serialization.Encoding.PEM)
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        # The key first: who finds a certificate finds its key. Never readable by others, not even
        # for an instant.
        for path, mode, data in ((paths[1], 0o600, secret), (paths[0], 0o644, public)):
            with os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, mode), "wb") as file:
                file.write(data)
    except FileExistsError as error:
        raise ConfigError(
            f"{error.filename} exists already; move it away first if it is to be replaced"
        ) from None
    except OSError as error:
        raise ConfigError(f"cannot write {error.filename}: {error.strerror}") from None
    return paths


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[:COMMON_NAME_MAX])])


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host.strip("[]")))
    except ValueError:
        return x509.DNSName(host)


def _usage(*, signs: bool, certifies: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=signs,
        key_cert_sign=certifies,
        crl_sign=certifies,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _now() -> datetime:
    return datetime.fromtimestamp(SystemClock().wall_ms() / 1000, UTC)
