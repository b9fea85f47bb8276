"""A member's lease, without I/O. Start with `tracker`, which has the rules.

- Its values: `actions` for its runner, `records` for its readers, and the work that is `stopping`.
- Its parts. Each owns its state and has no reference to the tracker, so none can extend a lease or
  accept a term. `schedule` times heartbeats, with `cadence` and in overload with `pace`.
  `promotions` batches grants, `releases` repeats releases, and `ending` closes and reopens
  sessions. `serving`, `expiry` and `notices` only report.
- Built on it: `ownership` answers for any thread, and `handoff` passes a session to the next agent.
"""
