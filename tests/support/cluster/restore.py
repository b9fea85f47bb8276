"""Prepares real nodes for a restore from a backup."""

from coord.daemon.local import LocalCluster

SETTINGS = """
[timing]
lease_default = "1s"
lease_max = "2s"
[[group]]
name = "payments"
"""


def reconfigure_as_new_cluster(cluster: LocalCluster, epoch: int) -> None:
    """Changes the cluster ID and the data directory in the configuration."""
    text = cluster.config.read_text()
    text = text.replace('name = "local"', f'name = "local"\nid = "local-{epoch}"', 1)
    cluster.config.write_text(text.replace('/data"', f'/data-{epoch}"'))
