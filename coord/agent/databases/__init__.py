"""The drivers of databases, which also create, replicate and repair their member's data.

Start with `base`, the interface, and then `postgres` or `mysql`, which implement it. Everything
else is shared by the two, and imports neither. Client libraries are optional dependencies, so
`coord.agent.driver_registry` imports a driver only when agent.toml uses it.
"""
