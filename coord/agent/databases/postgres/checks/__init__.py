"""`coord-agent check` (`preflight`, then `trial`), and the `examination` of a running server."""
