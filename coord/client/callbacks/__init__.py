"""Runs the application's code under a grant, and makes sure that it stops.

Start with `sequencer`, which orders the `calls` for each slot and keeps each grant's in `activity`.
`blocking_calls` runs blocking functions outside the event loop. `tracking` and `spawned` find the
tasks, threads and `processes` that a call has started, and `origins` leaves out those of libraries.
`overdue` decides when they have had their time to stop, and `watchdog` then ends the process.
"""
