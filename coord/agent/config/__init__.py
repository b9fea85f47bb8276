"""Reads and validates agent.toml. Start with `load`; `member` reads one member's sections."""
