"""Development tools. They are not shipped; the launchers in scripts/ run them with `python -m`.

harness      local test clusters and workloads, shared by tests, demos and the other tools
bench        benchmarks, and comparisons with etcd, ZooKeeper, Redis Sentinel and Patroni
chaos        fault injection on real processes, with checks of coord's guarantees
conformance  checks of a client in any language against the protocol's rules
"""
