"""Runs the server as a `primary` or a `standby`, and prepares its `promotion`."""
