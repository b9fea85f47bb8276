"""Which nodes a command asks, and how it proves who asks.

What was typed counts before what stands in the environment, and that before what lies around: `-e`,
`--config`, COORD_ENDPOINTS, COORD_CONFIG, ./cluster.toml, and last the loopback addresses that the
sample configuration and `coordd dev` use.
"""

from pathlib import Path

import click
import grpc

from coord.cli.options import Settings
from coord.cli.rpc.channels import Links
from coord.cli.rpc.client import Cluster
from coord.client.channel import Tls
from coord.config import Config, load
from coord.config.schema import Client
from coord.errors import ConfigError

HERE = Path("cluster.toml")
LOOPBACK = ("127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103")


def connect(settings: Settings) -> Cluster:
    """The cluster that this command is about; closed when the command ends."""
    cluster = cluster_of(settings)
    click.get_current_context().call_on_close(cluster.close)
    return cluster


def cluster_of(settings: Settings, *, timeout_ms: int | None = None) -> Cluster:
    """Raises ConfigError if a file is needed and wrong. Close it after use."""
    endpoints, config = found(settings)
    client = config.client if config else Client()
    ca = settings.ca or (config.security.ca if config else None)
    cert, key = settings.cert or client.cert, settings.key or client.key
    if config and not settings.cert and not (cert and cert.exists()):
        cert, key = _of_this_node(config) or (cert, key)
    token = settings.token or _token(client.token_file)
    credentials: grpc.ChannelCredentials | None = None
    if ca:
        tls = Tls(ca=ca, cert=cert, key=key)
        try:
            credentials = tls.credentials()
        except OSError as error:
            raise ConfigError(f"cannot read {error.filename}: {error.strerror}") from None
    return Cluster(
        Links(endpoints, credentials),
        timeout_ms=timeout_ms or settings.timeout,
        token=token,
    )


def _of_this_node(config: Config) -> tuple[Path, Path] | None:
    """A node has no operator's certificate, but its own: who may read that may do everything."""
    files = config.security.cert, config.security.key
    for node in config.nodes:
        cert, key = (Path(str(file).replace("{node}", node.name)) for file in files)
        if cert.exists():
            return cert, key
    return None


def _token(file: Path | None) -> str:
    try:
        return file.read_text().strip() if file else ""
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"cannot read the token in {file}: {error}") from None


def found(settings: Settings) -> tuple[tuple[str, ...], Config | None]:
    """The endpoints, and the configuration if that is where they were found."""
    typed = settings.typed
    if settings.endpoints and ("endpoints" in typed or "config" not in typed):
        return settings.endpoints, None
    file = settings.config or (HERE if HERE.exists() else None)
    if file is None:
        return LOOPBACK, None
    try:
        config = load(file)
    except ConfigError as error:
        error.facts["next"] = "mend the file, or name the nodes yourself: coordctl -e HOST:PORT ..."
        raise
    return tuple(node.api for node in config.nodes), config
