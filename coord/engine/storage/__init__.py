"""The files in a node's data directory.

Read `journal` (the Raft log, term and vote) first; `segments` is its file format, and
`sync_record` shows how much of it must exist. `snapshot` stores the state at one log index, and
`identity` ties the directory to one node.
"""
