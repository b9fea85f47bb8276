"""What a node is told when it starts: cluster.toml, read, checked, and proved to fit together.

A wrong configuration is the likeliest cause of an outage, so it is refused at the door: every
mistake at once, with its line and what to write instead, and no value is ever adjusted silently.

- `schema`: what can be said, each field with its unit.
- `load`: the file -> the schema. `lines` knows where a key stands, `reading` what a value may be.
- `timing`: the inequalities behind coord's promises, with this file's numbers put in.
- `tls`, `certs`: how nodes and clients prove who they are.

Read next: `cluster.toml` in the project's top folder, the sample that explains every key.
"""

from coord.config.load import format_finding, load, parse
from coord.config.schema import (
    Cluster,
    Config,
    NodeConfig,
    Security,
    Storage,
    Timing,
    config_digest,
)
from coord.config.timing import TimingReport, analyze_timing, check

__all__ = [
    "TimingReport",
    "Cluster",
    "Config",
    "NodeConfig",
    "Security",
    "Storage",
    "Timing",
    "analyze_timing",
    "check",
    "config_digest",
    "load",
    "parse",
    "format_finding",
]
