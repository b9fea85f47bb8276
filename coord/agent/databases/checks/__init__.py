"""The shared parts of `coord-agent check`, and of examining a running server's settings."""
