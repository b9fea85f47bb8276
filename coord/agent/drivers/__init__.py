"""Drivers: how the agent starts a program and changes its role.

Start with `base`, the interface. `hooks` implements it for any program, and `postgres` and `mysql`
for databases, which they also create, replicate and repair. The other modules here are shared by
the database drivers. Client libraries are optional dependencies, so `registry` imports a driver
only when agent.toml uses it.
"""
