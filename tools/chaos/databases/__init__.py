"""Fault injection for database groups: chaos-postgres and crash-database-hosts in scripts/long."""
