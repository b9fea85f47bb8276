"""Runs the application's code under a grant, and makes sure that it stops.

Start with `sequencer`, which orders the `calls` for each slot. `blocking_calls` runs blocking
functions outside the event loop. `tracking` records tasks, threads and `processes` in the `scope`
of a call or a lock, unless their `origins` are in `libraries`.
`overdue` and `exit_time` decide when they have had their time to stop, and `watchdog` then ends the
process.
"""
