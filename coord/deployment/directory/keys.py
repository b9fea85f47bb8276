"""Checks the certificates of a cluster's directory, and keeps private keys from the wrong hosts."""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes

from coord.client.transport.tls_files import TlsFiles
from coord.config import Config
from coord.config.certs import AUTHORITY, PREVIOUS
from coord.config.chains import longest_lived_path, parse
from coord.config.schema import path_for_node
from coord.deployment.directory.copied_packages import is_from_package
from coord.deployment.directory.git import PRIVATE_KEY
from coord.errors import ConfigError, InvalidArgument
from coord.system.files import read_bounded
from coord.tls import pem
from coord.tls.expiry import AFTER_EXPIRY

_PEM: Final = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----[^-]*-----END \1-----")
_UNREADABLE: Final = (ValueError, TypeError, UnsupportedAlgorithm)


def read(path: Path, bytes_max: int = pem.FILE_BYTES_MAX) -> bytes:
    """Raises ConfigError."""
    try:
        if path.exists() and not path.is_file():
            raise ConfigError(f"{path} is not a regular file")
        content = read_bounded(path, bytes_max)
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror}") from None
    # OpenSSL would find nothing in it, and MariaDB would take all of it for one comment.
    if content.startswith(b"--") and b"\r" in content and b"\n" not in content:
        raise ConfigError(f"{path}:1: its lines end with CR alone; save it with Unix line endings")
    # The databases read this file with OpenSSL.
    return pem.separated(content) if path.name == f"{AUTHORITY}.crt" else content


def check_client(ca: Path, cert: Path, key: Path) -> None:
    """Raises ConfigError if the nodes would not accept the certificate."""
    trusted, own, _ = map(read, (ca, cert, key))
    try:
        problem = TlsFiles.read(ca, cert, key).find_problem()
    except InvalidArgument as error:
        problem = error.message
    if not problem and not longest_lived_path(parse(own), parse(trusted)):
        problem = f"it was not issued by a CA in {ca}"
    if problem:
        remedy = "" if AFTER_EXPIRY in problem else ". `coordctl certs renew NAME` replaces it"
        advice = (problem + remedy).replace("renew NAME", f"renew {cert.stem}")
        raise ConfigError(f"{cert} cannot be used: {advice}")


class KeyGuard:
    """Recognizes the keys of the cluster's CA, nodes and clients, whatever their files' names."""

    def __init__(self, config: Config) -> None:
        security = config.security
        paths = [config.client.cert]
        if security.ca:
            folder = security.ca.parent
            paths += [security.ca, *(folder / PREVIOUS).glob("*.crt")]
            paths += [folder / f"{rule.name}.crt" for rule in security.access]
            paths += folder.glob("*.database@*.crt")
            paths += [path_for_node(security.cert, node.name) for node in config.nodes]
        self._owners = [
            (key, path)
            for path in paths
            if path and path.is_file()
            for key in _certified_keys(read(path))
        ]

    def check(self, path: Path, content: bytes, *, own: bytes = b"", shared: bool = False) -> None:
        """Raises ConfigError if the file has a key of the cluster other than that of the
        certificate `own`. A file that is `shared` by several hosts may have no key at all, unless
        a Python package has brought it."""
        allowed = list(_certified_keys(own))[:1]
        found = [key for key in _private_keys(content) if key not in allowed]
        for key, owner in self._owners:
            if key in found:
                raise ConfigError(
                    f"{path} contains the private key of {owner}, which must not be copied to a "
                    f"host with it: remove it"
                )
        if path.suffix in (".p12", ".pfx") and not is_from_package(path, content):
            raise ConfigError(f"{path} may contain a key of the cluster: use PEM files instead")
        # The libraries in a compiled program contain the headers of keys, and keys for self-tests.
        has_key = shared and not is_compiled(content) and (found or _has_key_header(content))
        if has_key and not is_from_package(path, content):
            raise ConfigError(
                f"{path} contains a private key, and would be copied to all hosts of the service: "
                f"move it to hosts/HOST/ for each host that needs it"
            )


def is_compiled(content: bytes) -> bool:
    return content.startswith(b"\x7fELF")


def _has_key_header(content: bytes) -> bool:
    # The pattern alone would take seconds for a large file.
    return b"PRIVATE KEY-----" in content and bool(PRIVATE_KEY.search(content))


def _certified_keys(content: bytes) -> Iterator[PublicKeyTypes]:
    for block in _PEM.finditer(content):
        with suppress(*_UNREADABLE):
            yield x509.load_pem_x509_certificate(block[0]).public_key()


def _private_keys(content: bytes) -> Iterator[PublicKeyTypes]:
    """The public halves of those that are not encrypted."""
    with suppress(*_UNREADABLE):
        yield serialization.load_der_private_key(content, None).public_key()
    for block in _PEM.finditer(content):
        with suppress(*_UNREADABLE):
            yield serialization.load_pem_private_key(block[0], None).public_key()
