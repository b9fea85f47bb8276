"""Observation of nodes and members: gRPC health, address probes, ack latency and timing checks.

Nothing here triggers a failover. The results appear in status output, metrics and history.
"""
