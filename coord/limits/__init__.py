"""Admission control: bounds on what clients can take from a node.

A node runs Raft, lease renewals and all its ports on one event loop, in one process. A client that
blocks the loop, or uses up descriptors or memory, can therefore make a healthy primary lose its
lease. `scheduler` bounds event loop time, `quota` open calls and buffers, `descriptors`, `listener`
and `tcp_port` connections, `http` HTTP input, and `logs` the log lines that a client can cause.
docs/reference/limits.md lists every limit.
"""
