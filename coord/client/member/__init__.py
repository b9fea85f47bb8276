"""Runs one member. Start with `runner`, which connects the lease rules to all the rest.

- `session` creates a runner at each start, from its `options`. All kinds of member are built on it.
- Sessions: `joining` opens them, with the request in `registration`, and waits for a `predecessor`
  that still holds the id. `connection` says why there is none.
- Work: `work` is `run_while_primary`, and `hangs` its timeout. `slots` knows those of the group,
  `backoff` follows a failed promotion, and `drill` crashes or freezes the process.
- Reports to the nodes: `heartbeats`, `serving`, `diagnostics` and `losses`.
- Failsafe mode: `failsafe_runner` asks the other members for promises, and answers them.
- Stopping: `suspension` stops the code before the lease ends. `handover` and `withdrawal` wait for
  the routers, and `releases` gives slots back.
"""
