"""The MySQL and MariaDB drivers: one primary, and replicas that follow it by GTID.

Both use semi-synchronous replication, and `driver` has the logic that they share. `mysql` and
`mariadb` add each server's SQL dialect and GTID format. The `*_server` modules run programs and
queries, and `settings` reads the tables of agent.toml.
"""
