"""Creates, clones, restores and rewinds a data directory. Start with `clone`."""
