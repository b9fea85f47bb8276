"""etcd: its cluster, an election candidate and load generators."""
