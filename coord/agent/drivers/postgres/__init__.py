"""The PostgreSQL driver: one primary, and standbys that use streaming replication.

Start with `driver`, which reacts to role changes. `primary` and `standby` monitor the server in
each role, and `server` configures and queries it. `sync_standbys` decides which standbys commits
wait for and which may be promoted. `clone`, `rewind` and `rejoin` repair a standby's data.
`settings` is the [postgres] table of agent.toml.
"""
