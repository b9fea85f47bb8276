"""The MySQL and MariaDB drivers: one primary, and replicas that follow it by GTID.

Both use semi-synchronous replication. Start with `driver`, which has the logic that they share;
`mysql` and `mariadb` add each server's SQL dialect. `start.rules` decides what happens before the
server starts, and `replication.primary` and `replication.standby` run it in each role.
"""
