"""What the cluster agreed on when it was founded binds every node, whatever its file says."""

from coord.core.nodes import FEATURE_LEVEL
from coord.core.state import Settings
from coord.errors import ConfigError


def check_level(level: int) -> None:
    """Raises ConfigError if the cluster uses a feature level that this version lacks."""
    if level > FEATURE_LEVEL:
        raise ConfigError(
            f"the cluster uses features of level {level}, and this version of coord "
            f"knows {FEATURE_LEVEL}: upgrade this node"
        )


def check_agreed(agreed: Settings, own: Settings) -> None:
    """Raises ConfigError if this node was configured for another cluster, or would judge members by
    another measure. A cluster that is not founded yet has agreed on nothing."""
    if not agreed.cluster_id:
        return
    if agreed.cluster_id != own.cluster_id:
        raise ConfigError(
            f"the data belongs to cluster '{agreed.cluster_id}', the configuration names "
            f"'{own.cluster_id}': use the right data directory, or an empty one"
        )
    if agreed.drift_ppm != own.drift_ppm:
        raise ConfigError(
            f"max_clock_drift is {agreed.drift_ppm / 1e4:g} % in this cluster, but "
            f"{own.drift_ppm / 1e4:g} % in this node's configuration: members would be judged by "
            f"the wrong measure; set it to the cluster's"
        )
