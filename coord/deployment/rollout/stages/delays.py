"""How long it takes until a change shows."""

REPORT_S = 2.0
"""Until the leader has heard of a change in a node or a member."""
CHECKS_S = 5.0
"""Until a health check with the default settings has failed often enough to count."""
TLS_RELOAD_S = 11.0
"""Until agents and routers have noticed a new certificate file."""
