"""Local test clusters and workloads for tests, demos, benchmarks and fault injection.

payments         the payment example; `ownership` reads its claims and `timeline` draws it
group            a database group on asyncio, with `postgres` and `mysql` for each kind of server;
                 `workload` writes to it and `haproxy` routes to it
databases        a blocking harness with control over each host, used by tests/databases
servers          the binaries and agent.toml for both; `processes` kills their hosts
secure_cluster   nodes with TLS and tokens
"""
