"""Deterministic simulation of a whole cluster in one process, with fault injection.

Nodes run the real replica, PySyncObj adapter, journal, snapshots and planner. Members run the real
`coord.Member`, or are programs under the real agent, supervisor, witness and guardian logic. The
node's I/O loop, the server's handlers, gRPC and the agent's parent are models.

- `env`: simulated time, randomness, disks, network and kernels
- `cluster`: nodes, members and agents on top of them
- `faults`: the faults and operator actions
- `checks`: the invariants
- `mutants`: disabled safeguards, to prove that the checks notice
- `scenario`: scripted runs with a readable transcript

The seed determines everything, including the options: it gives the same run on any machine. Read
`runner` first, then `checks.safety`. docs/development/simulator.md describes how to use it.
"""
