"""How `coordctl` reaches the cluster. Start with `client` (retries across nodes)."""
