"""The PostgreSQL driver: one primary, and standbys that use streaming replication.

Start with `driver`, which reacts to role changes. `start.rules` decides what happens before the
server starts, and `replication.primary` and `replication.standby` monitor it in each role.
"""
