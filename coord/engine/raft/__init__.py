"""Raft: elections, replication and membership, built around PySyncObj.

Read `stepper` (the step cycle), then `replication` (the path of a message) and `validation` (log
matching). `core` declares the Raft state machine, and `syncobj` implements it with the library.
`election` adds PreVote, `membership` changes the voters, and `backoff` adapts timeouts to slow
nodes. docs/development/raft.md lists which parts are the library's.
"""
