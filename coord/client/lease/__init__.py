"""What surrounds the lease rules of `coord.client.lease.tracker`.

`cadence` and `pace` decide when a heartbeat is due, `ownership` answers for any thread, and
`handoff` passes a session to the next agent. `blocked_loop`, `stalls` and `pauses` deal with an
event loop, a process and a machine that are held up.
"""
