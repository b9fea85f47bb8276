"""The public API of one node, over gRPC.

The problem: thousands of members send heartbeats to whichever node they like, and each must hear of
its own session only, at once, while a slow reader must not cost anybody else a lease.

The rule: what comes in is handed to the node at once, without a task or a log line for a
heartbeat; what goes out is noted per connection in an `Outbox` that keeps only the newest of each
kind, and one writer a connection empties it. So memory is bounded by the number of sessions, not
by time. Where thousands are to be written to at once, they take `turns`.

No service decides anything. Mutations become commands, and the state machine's answer is the
answer; what only the leader can judge is called there, over the same handlers. So every node serves
every call, and all answer alike.

Read `members` for the way of a heartbeat, `outbox` for its answer, `reads` for clients of services,
`operations` and `overview` for operators, `keeper` and `prober` for what a leading node does
without being asked, `gate` for what every call passes on its way in, `spans` for what
OpenTelemetry is told of it.
"""
