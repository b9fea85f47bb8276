"""One coord node: it feeds heartbeats and requests into the Raft log and applies the results.

    replica       the node's logic, with no socket, thread or clock: read this first
    coordinator   runs the replica in an event loop; the servers use it through `interface`
    leader        what only the leader does: batch heartbeats, run the planner, propose
    leader_link   sends what this node has buffered to the leader
    heartbeats    buffers heartbeats on their way into the log
    pending       resends requests and read barriers until they are answered
    reporter      exchanges status reports with the other nodes
    waiters       delivers applied events to member streams and waiting calls
    forwarding    forwards API calls to the leader
    outages       tells which sessions have been silent since an outage of the nodes
    replay        computes the state at the end of a log, for a backup without a majority
    threads       hands the journal's sync to its thread

The path of a member's heartbeat:

    server.member -> HeartbeatBuffer -> (to the leader) -> RenewalBatch -> engine -> commit
                  -> core.fsm.machine.apply -> Waiters -> ack on the member's stream

Every step has the same order: receive, step, sync to disk, send, apply, reply. No message leaves
before the state that it reports is on disk.
"""
