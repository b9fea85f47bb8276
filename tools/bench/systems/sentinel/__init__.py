"""Redis Sentinel: its cluster and a monitored Redis server."""
