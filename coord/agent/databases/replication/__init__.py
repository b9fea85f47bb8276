"""Positions and histories of transactions, and timers for replication that is stuck. No I/O."""
