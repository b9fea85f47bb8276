"""Drivers: how the agent starts a program and changes its role.

`base` is the interface, and `hooks` implements it for any program. The drivers of databases are in
`coord.agent.databases`.
"""
