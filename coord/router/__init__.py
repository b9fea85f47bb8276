"""The router: steers HAProxy or PgBouncer to the member that serves a group."""
