"""The PostgreSQL driver: one primary, and standbys that use streaming replication.

`driver` reacts to role changes and monitors the server. `server` runs its programs and queries.
`sync_standbys` decides which standbys commits wait for and which may be promoted, and `timeline`
reads positions and timeline histories. `settings` is the [postgres] table of agent.toml.
"""
