"""Fault injection on real processes, run by scripts/chaos.

`__main__` creates Linux namespaces and runs `nemesis` in them. The nemesis injects the faults in
`catalog` into a `testbed`, and `checker` evaluates what was recorded. The `databases` package has
separate campaigns for database groups.
"""
