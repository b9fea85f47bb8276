"""Checkers that observe a run and report violations.

Read `safety` first. It holds the core invariants and drives `grants`, `outcomes` and `elections`.
`decisions` and `waits` check the planner; `stability` runs after the recovery phase.
"""
