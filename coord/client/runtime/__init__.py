"""Adapts the SDK to the process that it runs in: event loops, timers, forks and green threads."""
