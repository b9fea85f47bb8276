"""Simulated nodes, members and agents: the real code, connected to the simulated environment.

Read `node` and `member` first. `bindings` lists what is replaced in the client and the agent.
"""
