"""Member health: `checks` probes the program, and `waiting` tells a slow one from a hung one.

`condition` is the state that the HTTP endpoint and `coord-agent status` report.
"""
