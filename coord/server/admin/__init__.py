"""AdminService: the handlers behind `coordctl` and the dashboard.

Read `operations` for changes and `queries` for reads. `membership` adds and removes nodes.
`schedule` records operations for later, and `scheduler` runs them on the leader. `backup` copies
the state.
"""
