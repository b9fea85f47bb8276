"""Loads and checks a node's certificate files, and builds SSL contexts for peers and HTTP."""

import ssl
from dataclasses import dataclass
from pathlib import Path

from coord.config.schema import Config
from coord.errors import ConfigError


@dataclass(frozen=True, slots=True)
class Identity:
    """A node's validated PEM files. Their contents are kept to detect changes."""

    ca_file: Path
    cert_file: Path
    key_file: Path
    ca: bytes
    cert: bytes
    key: bytes

    def peer_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """The (server, client) contexts for connections between nodes, with mutual TLS.

        The client context verifies the peer's name (`server_hostname`). The server's code has to
        check the name in the client's certificate itself.
        """
        server = self._context(ssl.PROTOCOL_TLS_SERVER)
        client = self._context(ssl.PROTOCOL_TLS_CLIENT)
        for context in (server, client):
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.load_verify_locations(self.ca_file)
            context.verify_mode = ssl.CERT_REQUIRED
        return server, client

    def http_context(self, *, request_cert: bool = False) -> ssl.SSLContext:
        """The HTTP server's context. A client certificate is at most optional, because load
        balancers present none."""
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
    """Loads the node's identity; None if the configuration is `insecure`.

    Raises ConfigError, listing every problem, if the files are missing, unreadable, expired, issued
    to another node, or do not match each other.
    """
    security = config.security
    if security.insecure or not (security.ca and security.cert and security.key):
        return None
    # Imported late: `cryptography` takes 15 MB of memory, which nodes without TLS do not need.
    from coord.config.certs import find_problems

    node = config.node(name)
    ca_file, cert_file, key_file = (
        Path(str(path).replace("{node}", name))
        for path in (security.ca, security.cert, security.key)
    )
    ca, cert, key = _read(ca_file), _read(cert_file), _read(key_file)
    addresses = (node.api, node.http)
    hosts = dict.fromkeys(address.rpartition(":")[0].strip("[]") for address in addresses)
    problems = find_problems(ca, cert, key, names=[name, *hosts])
    if problems:
        host_options = " ".join(f"--host {host}" for host in hosts)
        raise ConfigError(
            f"node {name} cannot use its certificate {cert_file}: {'; '.join(problems)}. "
            f"Issue a new one with: coordctl certs issue {name} {host_options}",
            file=cert_file,
        )
    return Identity(ca_file, cert_file, key_file, ca, cert, key)


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise ConfigError(
            f"cannot read {path}, which is set in [security]: {error.strerror}. Create "
            f"certificates with `coordctl certs init` and `coordctl certs issue`",
            file=path,
        ) from None
