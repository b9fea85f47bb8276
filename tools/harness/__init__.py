"""Local test clusters and workloads for tests, demos, benchmarks and fault injection.

payments         the payment example; `ownership` reads its claims and `timeline` draws it
postgres, mysql  a database group on asyncio; `workload` writes to it and `haproxy` routes to it
databases        a blocking harness with control over each host, used by tests/databases
secure_cluster   nodes with TLS and tokens
"""
