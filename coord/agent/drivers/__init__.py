"""Database drivers: how the agent creates, replicates, promotes and repairs a database server.

A driver implements `base.Driver`. The modules here are shared by all drivers; `postgres`
and `mysql` hold what is specific to a server. Client libraries are optional dependencies, so a
driver is imported only when agent.toml uses it.
"""
