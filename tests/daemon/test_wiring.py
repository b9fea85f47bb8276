"""What a node opens only if it is told to."""

import asyncio
from pathlib import Path

import dns.asyncquery
import dns.message
import dns.rcode

from coord.daemon.local import LocalCluster

TIMEOUT_S = 60


async def test_a_node_with_an_address_for_dns_answers_there(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path, nodes=1)
    port = cluster.spare_ports[0]
    told = cluster.config.read_text()
    cluster.config.write_text(told.replace("[[node]]", f'[[node]]\ndns = "127.0.0.1:{port}"'))
    async with cluster:
        query = dns.message.make_query("payments.coord.internal", "A")
        async with asyncio.timeout(TIMEOUT_S):
            # There is a leader; the first thing it does is to make the group.
            while True:
                answer = await dns.asyncquery.tcp(query, "127.0.0.1", TIMEOUT_S, port)
                if answer.rcode() == dns.rcode.NOERROR:
                    break
