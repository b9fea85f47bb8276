"""The gRPC API of one node.

Thousands of members send heartbeats to any node. Each must get the updates for its own sessions
without delay, and a slow reader must not cost another member its lease. So incoming heartbeats go
straight to the node, without a task or a log line each, and outgoing messages wait in one `Outbox`
per stream, which keeps only the newest ack and roles of each session. Memory is bounded by the
number of sessions and does not grow with time.

The services make no decisions. A mutation becomes a command, and the state machine's result is the
reply. Calls that need the leader's view are forwarded to it and run there by the same handlers. So
every node serves every call, with the same result.

    serve        starts and stops the server; read it first
    rpc/         what every call passes through: authorization, limits, forwarding, tracing
    member/      MemberService: sessions, heartbeats and roles
    discovery    DiscoveryService: who is primary; `watch` streams the changes
    admin/       AdminService: operators' queries and changes, scheduled operations, drills
    monitoring/  health checks, address probes and latency measurements
"""
