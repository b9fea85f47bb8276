"""The replicated state machine and the failover planner.

This package does no I/O and reads no clock: the time is always an argument. Every node applies the
same commands in the same order, so all nodes agree on the owner of each slot.

Safety rests on two rules. A session expires only through a compare-and-set in the log
(`commands.Ending`), so it does not matter which node proposes the expiry, or how late. And a single
log entry both ends the old owner and grants the slot to the new one, with a term that has never
been used.

Read in this order:

- `state`, `spec`, `commands` and `events`: the data model.
- `levels`: which feature level each part of that model needs.
- `leases`: the lease arithmetic that prevents two primaries at a time.
- `fsm`: applies commands, on every node.
- `planning`: decides which commands to propose, on the leader.
- `invariants`: what must hold in every state.
"""
