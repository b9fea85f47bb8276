"""Who this node is, from its files: contexts for links and pages."""

import ssl
from dataclasses import dataclass
from pathlib import Path

from coord.config.schema import Config
from coord.errors import ConfigError


@dataclass(frozen=True, slots=True)
class Identity:
    """Three files in PEM, checked; and their contents, which tell when they have changed."""

    ca_file: Path
    cert_file: Path
    key_file: Path
    ca: bytes
    cert: bytes
    key: bytes

    def peer_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """For being called by other nodes, and for calling them. Both sides show certificates; the
        caller's context checks the name that it expects (`server_hostname`), the called one must
        look at the caller's itself."""
        called = self._context(ssl.PROTOCOL_TLS_SERVER)
        calling = self._context(ssl.PROTOCOL_TLS_CLIENT)
        for context in (called, calling):
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.load_verify_locations(self.ca_file)
            context.verify_mode = ssl.CERT_REQUIRED
        return called, calling

    def http_context(self, *, request_cert: bool = False) -> ssl.SSLContext:
        """For HTTP: load balancers show no certificate, and browsers only where they are asked."""
        context = self._context(ssl.PROTOCOL_TLS_SERVER)
        if request_cert:
            context.load_verify_locations(self.ca_file)
            context.verify_mode = ssl.CERT_OPTIONAL
        return context

    def _context(self, protocol: int) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.load_cert_chain(self.cert_file, self.key_file)
        return context


def load_identity(config: Config, name: str) -> Identity | None:
    """The node's identity; None if the configuration is `insecure`.

    Raises ConfigError if files are missing or unreadable, expired, made for another node, or do not
    fit together: every fault at once.
    """
    security = config.security
    if security.insecure or not (security.ca and security.cert and security.key):
        return None
    # Only here: it takes 15 MB of memory, which nodes without certificates need not pay.
    from coord.config.certs import find_problems

    node = config.node(name)
    ca_file, cert_file, key_file = (
        Path(str(path).replace("{node}", name))
        for path in (security.ca, security.cert, security.key)
    )
    ca, cert, key = _read(ca_file), _read(cert_file), _read(key_file)
    addresses = (node.api, node.http)
    hosts = dict.fromkeys(address.rpartition(":")[0].strip("[]") for address in addresses)
    found = find_problems(ca, cert, key, names=[name, *hosts])
    if found:
        asked = " ".join(f"--host {host}" for host in hosts)
        raise ConfigError(
            f"node {name} cannot use its certificate {cert_file}: {'; '.join(found)}. A new one is "
            f"made with: coordctl certs issue {name} {asked}",
            file=cert_file,
        )
    return Identity(ca_file, cert_file, key_file, ca, cert, key)


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise ConfigError(
            f"cannot read {path}, which [security] names: {error.strerror}. Certificates are made "
            f"with `coordctl certs init` and `coordctl certs issue`",
            file=path,
        ) from None
