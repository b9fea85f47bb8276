"""Resolve the endpoints and credentials of a command.

Precedence, highest first: `-e`, `--config`, COORD_ENDPOINTS, COORD_CONFIG, ./cluster.toml, and the
loopback addresses that the sample configuration and `coordd dev` use.
"""

from pathlib import Path

import click
import grpc

from coord.cli.options import Settings
from coord.cli.rpc.channels import ChannelPool
from coord.cli.rpc.client import ClusterClient
from coord.client.channel import Tls, endpoints_or_default
from coord.config import Config, load
from coord.config.schema import Client
from coord.errors import ConfigError

DEFAULT_CONFIG = Path("cluster.toml")
LOOPBACK = ("127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103")


def connect(settings: Settings) -> ClusterClient:
    """Create a client that is closed when the current command ends."""
    cluster = create_client(settings)
    click.get_current_context().call_on_close(cluster.close)
    return cluster


def create_client(settings: Settings, *, timeout_ms: int | None = None) -> ClusterClient:
    """Create a client that the caller must close. Raises ConfigError for an invalid file."""
    endpoints, config = resolve_endpoints(settings)
    tls, token = resolve_credentials(settings, config)
    endpoints = tuple(endpoints_or_default(endpoints, has_tls=tls is not None))
    credentials: grpc.ChannelCredentials | None = None
    if tls:
        try:
            credentials = tls.credentials()
        except OSError as error:
            raise ConfigError(f"cannot read {error.filename}: {error.strerror}") from None
    return ClusterClient(
        ChannelPool(endpoints, credentials),
        timeout_ms=timeout_ms or settings.timeout,
        token=token,
    )


def resolve_credentials(settings: Settings, config: Config | None) -> tuple[Tls | None, str]:
    """Return the TLS files and the token, from the options or else from the configuration."""
    client = config.client if config else Client()
    ca = settings.ca or (config.security.ca if config else None)
    cert, key = settings.cert or client.cert, settings.key or client.key
    if config and not settings.cert and not (cert and cert.exists()):
        cert, key = _find_node_certificate(config) or (cert, key)
    token = settings.token or _read_token(client.token_file)
    return Tls(ca=ca, cert=cert, key=key) if ca else None, token


def _find_node_certificate(config: Config) -> tuple[Path, Path] | None:
    """Find a node's own certificate and key, for use on a node that has no operator certificate.

    A node certificate grants full access.
    """
    files = config.security.cert, config.security.key
    for node in config.nodes:
        cert, key = (Path(str(file).replace("{node}", node.name)) for file in files)
        if cert.exists():
            return cert, key
    return None


def _read_token(file: Path | None) -> str:
    try:
        return file.read_text().strip() if file else ""
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"cannot read the token in {file}: {error}") from None


def resolve_endpoints(settings: Settings) -> tuple[tuple[str, ...], Config | None]:
    """Return the endpoints, and the configuration if they were read from one."""
    explicit = settings.explicit
    if settings.endpoints and ("endpoints" in explicit or "config" not in explicit):
        return settings.endpoints, None
    file = settings.config or (DEFAULT_CONFIG if DEFAULT_CONFIG.exists() else None)
    if file is None:
        return LOOPBACK, None
    try:
        config = load(file)
    except ConfigError as error:
        error.facts["next"] = "fix the file, or specify the nodes: coordctl -e HOST:PORT ..."
        raise
    return tuple(node.api for node in config.nodes), config
