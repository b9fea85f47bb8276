"""How a client reaches the nodes.

Every client uses these modules:

- `channel` opens one connection, and `causes` explains why that failed.
- `pool` keeps a channel for each node and makes calls on them.
- `endpoints` chooses the next node among the configured addresses and those in `directory`.
- `survey` and `binding` keep a client on its own cluster.
- `credentials` keeps its certificates (`tls_files`) and its token current.

A member also keeps streams open for its session. Start with `hedged_streams`, which sends and
receives its messages. `stream` is one such stream, and `paths` holds all of a member's. While a
heartbeat is unanswered, `path_search` tries other paths on the schedule of `hedging`.
`failsafe_links` has its connections to the other members of its group.
"""
