"""What a node is told when it starts. `load` makes these records from a file and checks them."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from hashlib import sha256
from pathlib import Path

from coord.config.access import Access
from coord.core.ids import GroupName, NodeName
from coord.core.state import GroupSpec, Settings
from coord.errors import ConfigError, Finding


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    name: str
    """For people: shown in status, dashboard and metrics."""
    id: str
    """What data directories and links are checked against. The name, unless the file has an id.

    Not made from the nodes' names: a cluster stays itself when a node comes or goes. Two clusters
    with one name would take each other's data, so give them different names, or ids. A restored
    backup is a new cluster and needs a new id.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """Addresses are host:port, and others must be able to reach the node there."""

    name: NodeName
    peer: str
    """For the other nodes."""
    api: str
    """gRPC: for members, clients, and coordctl."""
    http: str
    """Dashboard, metrics, health checks."""
    dns: str = ""
    """DNS, for clients that find the primary by name. Empty: not served."""
    zone: str = ""
    region: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Latencies:
    """What is taken for granted of the machines. In ms."""

    round_trip_ms: int = 5
    """Between two nodes: 1-2 within a data centre or between zones of a region."""
    fsync_ms: int = 10
    """A slow moment of an SSD."""
    busy_ms: int = 40
    """How long a node may do something else before it speaks: applying the two thousand entries
    that a follower catches up with at a time takes so long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    heartbeat_ms: int = 0
    """How often members tell that they live. 0: three times in each session's lease."""
    election_min_ms: int = 200
    """A node that has heard no leader for this long may ask to become it."""
    election_max_ms: int = 400
    """Each node's patience is drawn between the two, so that rarely two ask at once."""
    lease_default_ms: int = 3000
    """How long a primary may go unheard before another one takes over."""
    lease_max_ms: int = 60_000
    """No group's lease may be longer: a restored cluster grants nothing for this long."""
    max_clock_drift_ppm: int = 10_000
    """How far the RATES of two machines' clocks may differ, in parts per million (10_000 = 1 %).
    Never how far their times differ: that does not matter."""
    assumed: Latencies = Latencies()
    """What the other times are checked against. Wrong ones may cost roles, never safety."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Storage:
    dir: Path
    """Holds a folder for each node that this machine runs; see `Config.data_dir`."""
    snapshot_every: int = 50_000
    """Log entries between two snapshots. Fewer: quicker restarts, more writing."""
    fsync: bool = True
    """False: a power loss may cost what was promised. For tests and throw-away clusters."""


class WebAuth(StrEnum):
    OPEN = "open"
    TOKEN = "token"
    """Whoever has a token."""
    CERTIFICATE = "certificate"
    """Browsers are asked for a certificate, too; whoever has none needs a token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """Either `insecure`, or all three files (PEM). "{node}" in a path is the node's name."""

    insecure: bool = False
    """Plain text: whoever reaches a port can read everything and move every primary."""
    ca: Path | None = None
    """Who is trusted to name nodes and clients."""
    cert: Path | None = None
    """Who this node is: names the node, and the hosts of its addresses."""
    key: Path | None = None
    require_client_cert: bool = True
    """gRPC clients must show a certificate of the same authority. False: only their tokens count,
    and certificates are not even looked at. Nodes always must."""
    pages: WebAuth = WebAuth.OPEN
    """Who may look at dashboard, metrics and /v1; probes for load balancers are for all."""
    access: tuple[Access, ...] = ()
    """Who may do what over gRPC. Not heeded where `insecure`: there everybody may do everything."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Client:
    """How coordctl proves who asks, when it is given this file. Nodes do not read these files."""

    cert: Path | None = None
    key: Path | None = None
    token_file: Path | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    cluster: Cluster
    nodes: tuple[NodeConfig, ...]
    timing: Timing = field(default_factory=Timing)
    storage: Storage
    security: Security
    client: Client = field(default_factory=Client)
    groups: tuple[tuple[GroupName, GroupSpec], ...] = ()
    """Made when the cluster first sees them; from then on `coordctl group set` changes them."""
    warnings: tuple[Finding, ...] = ()
    """What is allowed, and probably not meant."""

    def node(self, name: str) -> NodeConfig:
        """Raises ConfigError if the file has no such node."""
        for node in self.nodes:
            if node.name == name:
                return node
        names = ", ".join(node.name for node in self.nodes)
        raise ConfigError(f"the configuration has no node '{name}'; it has: {names}")

    def data_dir(self, name: str) -> Path:
        """Where this node keeps its data: one file can configure several nodes of one machine."""
        return self.storage.dir / name

    @property
    def settings(self) -> Settings:
        """What the cluster will agree on when it is founded."""
        return Settings(
            cluster_id=self.cluster.id,
            cluster_name=self.cluster.name,
            lease_default_ms=self.timing.lease_default_ms,
            lease_max_ms=self.timing.lease_max_ms,
            drift_ppm=self.timing.max_clock_drift_ppm,
        )


def config_digest(config: Config, founders: Iterable[str] = ()) -> bytes:
    """Of what makes nodes of one cluster dangerous to each other if they differ: whose majority it
    is, and how long a lease is waited out. Nodes refuse a peer with another digest.

    Nothing else is in it, so that all else (addresses, leases, elections) can be changed one node
    after the other while the cluster works. `founders`: the nodes that the cluster began with, if
    the file names others by now. Once the cluster has changed them, the log says whose majority it
    is, and nobody compares files.
    """
    names = sorted(founders or (node.name for node in config.nodes))
    facts = (config.cluster.id, str(config.timing.max_clock_drift_ppm), *names)
    return sha256("\n".join(facts).encode()).digest()
