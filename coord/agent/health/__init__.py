"""Member health: `checks` probes the program.

`condition` is the state that the HTTP endpoint and `coord-agent status` report.
"""
