"""Fault injection for database groups: scripts/postgres-campaign and database-campaign."""
