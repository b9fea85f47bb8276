"""Member health: `checks` probes the program, and `http_server` answers load balancers.

`condition` is the state that the HTTP endpoint and `coord-agent status` report.
"""
