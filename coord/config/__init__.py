"""Loads and validates cluster.toml, a node's configuration.

A wrong configuration is the most likely cause of an outage, so it is rejected at startup. All
errors are reported at once, each with its line and a fix. No value is adjusted silently.

- `schema`, `access`: the dataclasses that the file becomes.
- `load`, `load_access`: from the file to those dataclasses. `tables` reads typed values, and
  `locations` finds each key's line.
- `timing`: the constraints between timeouts that coord's guarantees depend on.
- `tls`, `certs`: loading and issuing certificates. `cert_checks` and `chains` examine them.

Read the sample `cluster.toml` in the repository root first; it explains every key.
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
from coord.system.imports import import_on_use

import_on_use(globals(), "certs")

__all__ = [
    "Cluster",
    "Config",
    "NodeConfig",
    "Security",
    "Storage",
    "Timing",
    "TimingReport",
    "analyze_timing",
    "check",
    "config_digest",
    "format_finding",
    "load",
    "parse",
]
