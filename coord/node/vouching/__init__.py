"""Keeps leases and answers callers while the nodes wait for their disks.

`coord.core.vouching` has the rules. Here, `exchange` sends and answers their messages, `slow_disks`
decides when that is needed, and `reports` delivers what came with a vouched heartbeat.
"""
